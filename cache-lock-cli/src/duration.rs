//! Durations on the command line.

use std::time::Duration;

use cache_lock::private::{MAX_EXPIRE, parse_duration};

/// Parses `500ms`, `1.5s`, `5m` or `1h`. Other tools count a bare number in seconds or in
/// milliseconds, so only 0 may lack a unit.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    match text.trim().parse::<f64>() {
        Ok(number) if number > 0.0 && number.is_finite() => {
            Err(format!("it needs a unit, as in {number}ms or {number}s"))
        }
        _ => seconds_or_duration(text),
    }
}

/// Like [`duration`], but a bare number means seconds, as with flock(1).
pub(crate) fn seconds_or_duration(text: &str) -> Result<Duration, String> {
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
    use super::seconds_or_duration as duration;

    #[test]
    fn only_zero_may_lack_a_unit() {
        let error = super::duration("30000").expect_err("it may be seconds or milliseconds");
        assert_eq!(error, "it needs a unit, as in 30000ms or 30000s");
        assert!(super::duration(" 0.5").is_err());

        for (text, seconds) in [("0", 0), ("30000ms", 30), ("30000s", 30_000)] {
            assert_eq!(super::duration(text).map(|duration| duration.as_secs()), Ok(seconds));
        }
    }

    #[test]
    fn error_for_iso_8601_shows_a_spelling_that_works() {
        for (text, seconds) in
            [("PT10M", 600), ("PT10m", 600), ("pt30s", 30), ("P0DT1H30M", 5400), ("P1D", 86_400)]
        {
            let error = duration(text).expect_err(text);
            let advice = error.rsplit('"').nth(1).expect("it quotes a spelling");
            assert_eq!(duration(advice).map(|duration| duration.as_secs()), Ok(seconds), "{error}");
        }
    }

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
