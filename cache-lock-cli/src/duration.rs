//! Durations on the command line.

use std::time::Duration;

use cache_lock::private::{MAX_EXPIRE, parse_duration};

/// Parses `500ms`, `1.5s`, `5m` or `1h`. A bare number means seconds, as with flock(1).
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    let duration = match text.parse() {
        Ok(seconds) => Duration::try_from_secs_f64(seconds).map_err(|_| out_of_range())?,
        Err(_) => parse_duration(text)?,
    };

    // No duration needs to be longer than the longest lease.
    if duration > MAX_EXPIRE { Err(out_of_range()) } else { Ok(duration) }
}

fn out_of_range() -> String {
    format!("it must be from 0 to {}h", MAX_EXPIRE.as_secs() / 3600)
}

#[cfg(test)]
mod tests {
    use super::duration;

    #[test]
    fn durations_are_read_with_and_without_unit() {
        let read = |text| duration(text).map(|duration| duration.as_millis());
        for (text, milliseconds) in [
            ("500ms", 500),
            ("10s", 10_000),
            ("10", 10_000),
            ("0.5", 500),
            ("5m", 300_000),
            ("24h", 86_400_000),
            ("1.5s", 1_500),
            ("10 S", 10_000),
            ("1d", 86_400_000),
        ] {
            assert_eq!(read(text), Ok(milliseconds), "{text}");
        }
        for wrong in
            ["", "s", "-1s", "5M", "2 30s", "25h", "99999999999999999h", "9".repeat(30).as_str()]
        {
            assert!(read(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn bare_seconds_have_the_spellings_of_flock() {
        let read = |text| duration(text).map(|duration| duration.as_nanos());
        for (text, nanoseconds) in [
            (".007", 7_000_000),
            ("5.", 5_000_000_000),
            ("0.3333333333333333", 333_333_333),
            ("0.1", 100_000_000),
            ("0", 0),
        ] {
            assert_eq!(read(text), Ok(nanoseconds), "{text}");
        }
    }

    #[test]
    fn bare_number_that_is_no_duration_gets_the_range() {
        for wrong in ["nan", "inf", "-1", "1e400", "86400.001"] {
            assert_eq!(duration(wrong), Err("it must be from 0 to 24h".to_owned()), "{wrong}");
        }
    }
}
