//! Durations on the command line.

use std::time::Duration;

const UNITS: [(&str, u64); 5] =
    [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000), ("", 1_000)];

/// The longest lease that the library grants. No other time needs to be longer.
const LONGEST: Duration = Duration::from_secs(24 * 60 * 60);

/// Reads `500ms`, `10s`, `5m` or `1h`; a bare number counts seconds, as with flock(1).
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    let unit = text.trim_start_matches(|c: char| c.is_ascii_digit());
    let number = text[..text.len() - unit.len()].parse::<u64>();
    let factor = UNITS.into_iter().find(|(known, _)| *known == unit);
    let (Ok(number), Some((_, factor))) = (number, factor) else {
        return Err("expected a duration such as 500ms, 10s, 5m or 1h".to_owned());
    };
    let duration = Duration::from_millis(number.saturating_mul(factor));
    if duration > LONGEST { Err("the maximum is 24h".to_owned()) } else { Ok(duration) }
}

#[cfg(test)]
mod tests {
    use super::duration;

    #[test]
    fn durations_are_read_with_and_without_unit() {
        let read = |text| duration(text).map(|duration| duration.as_millis());
        for (text, milliseconds) in
            [("500ms", 500), ("10s", 10_000), ("10", 10_000), ("5m", 300_000), ("24h", 86_400_000)]
        {
            assert_eq!(read(text), Ok(milliseconds), "{text}");
        }
        for wrong in [
            "",
            "s",
            "-1s",
            "1.5s",
            "1 s",
            "1d",
            "25h",
            "99999999999999999h",
            "9".repeat(30).as_str(),
        ] {
            assert!(read(wrong).is_err(), "{wrong:?}");
        }
    }
}
