//! Durations in arguments: `"250ms"`, `"1.5s"`, `"1m 30s"`, or a bare integer of milliseconds.

const UNITS: [(&str, u64); 4] = [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000)];

// These repeat the runtime's `ranges.rs`, since a hint must suggest only valid values.
pub(crate) const EXPIRE_MIN: u64 = 100;
const EXPIRE_MAX: u64 = 24 * 3_600_000;
const RETAIN_MAX: u64 = 1_000;

/// Parses `text` into milliseconds. `name` is the argument that an error mentions.
///
/// The grammar is that of the runtime's `parse_duration`, which a macro crate cannot call.
pub(crate) fn parse(name: &str, text: &str) -> Result<u64, String> {
    let trimmed = text.trim();
    if trimmed.starts_with('-') {
        return Err(negative(name));
    }
    if !matches!(trimmed, "" | "0") && trimmed.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(without_unit(name, trimmed, &format!("{text:?} has no unit")));
    }
    if let Some(plain) = from_iso_8601(text).filter(|plain| parse(name, plain).is_ok()) {
        return Err(format!(
            "{text:?} is in the form of ISO 8601; write {}",
            accepted(name, &plain)?
        ));
    }
    if has_split_number(text) {
        return Err(format!(
            "{text:?} has a number without a unit; give each number one, as in \"2m 30s\", and put no space inside a number"
        ));
    }
    if text.split(|c: char| !c.is_alphabetic()).any(|unit| unit == "M") {
        return Err(format!("`M` in {text:?} may mean minutes or months; write `m` for minutes"));
    }

    // humantime overflows before `u64::MAX` milliseconds, so whole milliseconds are parsed here.
    if let Some(Ok(millis)) = trimmed.strip_suffix("ms").map(str::parse) {
        return Ok(millis);
    }

    // humantime panics if the terms add up to exactly 2^64 seconds. Unlike a user's program, a macro
    // always unwinds, so it can catch that.
    let parsed = std::panic::catch_unwind(|| humantime::parse_duration(&trimmed.to_lowercase()));
    match parsed.map_err(|_| too_long(name))? {
        Ok(time) if time.subsec_nanos() % 1_000_000 != 0 => {
            Err(format!("{text:?} is not a whole number of milliseconds"))
        }
        Ok(time) => time.as_millis().try_into().map_err(|_| too_long(name)),
        Err(humantime::DurationError::NumberOverflow) => Err(too_long(name)),
        Err(_) => Err(unreadable(text)),
    }
}

/// Turns `PT1H30M`, as Java's libraries write it, into `1h30m`. Before the `T`, an `M` means months.
fn from_iso_8601(text: &str) -> Option<String> {
    let text = text.trim().to_lowercase();
    let rest = text.strip_prefix('p').filter(|rest| rest.contains(|c: char| c.is_ascii_digit()))?;
    let (date, time) = rest.split_once('t').unwrap_or((rest, ""));

    (!date.contains('m')).then(|| format!("{date}{time}"))
}

/// humantime skips the space in `2 30s`, and reads 230 s.
fn has_split_number(text: &str) -> bool {
    let is_numeric = |c: char| c.is_ascii_digit() || c == '.';
    let words = text.split_whitespace();

    let mut pairs = words.clone().zip(words.skip(1));
    pairs.any(|(word, next)| word.ends_with(is_numeric) && next.starts_with(is_numeric))
}

/// Formats milliseconds in the longest unit that leaves no remainder: `10s`, `1500ms`.
pub(crate) fn display(millis: u64) -> String {
    let (unit, factor) = UNITS
        .into_iter()
        .rev()
        .find(|&(_, factor)| millis != 0 && millis.is_multiple_of(factor))
        .unwrap_or(UNITS[0]);
    format!("{}{unit}", millis / factor)
}

pub(crate) fn negative(name: &str) -> String {
    format!("`{name}` must not be negative")
}

/// Builds the message for a bare integer that is probably not meant as milliseconds.
pub(crate) fn bare(name: &str, millis: u64) -> String {
    let problem =
        format!("a bare integer counts milliseconds, and {millis}ms is probably a mistake");
    without_unit(name, &millis.to_string(), &problem)
}

/// Builds the error for an argument that takes no bare integer. `condition` says when.
pub(crate) fn needs_unit(name: &str, number: u64, condition: &str) -> String {
    without_unit(name, &number.to_string(), &format!("`{name}` needs a unit{condition}"))
}

/// Builds the error for a number without a unit. It suggests only values that the argument accepts.
fn without_unit(name: &str, number: &str, problem: &str) -> String {
    let seconds = accepted(name, &format!("{number}s"));
    let millis = accepted(name, &format!("{number}ms"));

    match (seconds, millis) {
        (Ok(seconds), Ok(millis)) => {
            format!("{problem}; write {seconds} for seconds, or {millis} for milliseconds")
        }
        (Ok(seconds), Err(_)) => format!("{problem}; write {seconds} for seconds"),
        (Err(_), Ok(millis)) => format!("{problem}; write {millis} for milliseconds"),
        (Err(refused), Err(_)) => refused,
    }
}

/// Returns `name = "text"` for use as a suggestion, or the reason why that value is invalid.
pub(crate) fn accepted(name: &str, text: &str) -> Result<String, String> {
    parse(name, text).and_then(|millis| check(name, millis))?;
    Ok(format!("`{name} = {text:?}`"))
}

/// Checks the limits of an argument. `timeout` has none.
pub(crate) fn check(name: &str, millis: u64) -> Result<(), String> {
    let shown = display(millis);

    match millis {
        _ if name == "retain" && millis > RETAIN_MAX => Err(format!(
            "`retain` is {shown}; it must be at most 1s, since other processes may have to wait that long"
        )),
        _ if name == "hold_at_least" && millis > EXPIRE_MAX => Err(format!(
            "`hold_at_least` is {shown}; it must be at most 24h, since only `force_release` frees the lock sooner"
        )),
        ..EXPIRE_MIN if name == "max_hold" => Err(format!(
            "`max_hold` is {shown}; it must be at least 100ms, which is the shortest lease"
        )),
        _ if name != "expire" => Ok(()),
        0 => Err("`expire` must be greater than zero".to_owned()),
        1..EXPIRE_MIN => Err(format!(
            "`expire` is {shown}; it must be at least 100ms so that the lock outlives a Redis round trip"
        )),
        EXPIRE_MIN..=EXPIRE_MAX => Ok(()),
        _ => Err(format!(
            "`expire` is {shown}; it must be at most 24h, since a crashed holder blocks the key that long"
        )),
    }
}

pub(crate) fn too_long(name: &str) -> String {
    format!("`{name}` does not fit in 64-bit milliseconds")
}

fn unreadable(text: &str) -> String {
    format!(
        "cannot read {text:?} as a duration; expected a number and one of `ms`, `s`, `m`, `h`, `d`, such as \"2s\""
    )
}

#[cfg(test)]
mod tests {
    use super::{display, parse};

    #[test]
    fn each_unit_converts_to_milliseconds() {
        assert_eq!(parse("timeout", "250ms"), Ok(250));
        assert_eq!(parse("timeout", "2s"), Ok(2_000));
        assert_eq!(parse("timeout", "1m"), Ok(60_000));
        assert_eq!(parse("timeout", "3h"), Ok(10_800_000));
        assert_eq!(parse("timeout", "0s"), Ok(0));
        assert_eq!(parse("timeout", "007ms"), Ok(7));
    }

    #[test]
    fn sum_that_overflows_is_an_error() {
        assert_eq!(
            parse("timeout", "18446744073709551615s 1000ms"),
            Err(super::too_long("timeout"))
        );
    }

    #[test]
    fn spellings_of_configuration_files_are_accepted() {
        for (text, millis) in [
            ("1.5s", 1_500),
            ("10 s", 10_000),
            ("30S", 30_000),
            ("1d", 86_400_000),
            ("1m30s", 90_000),
            ("2 m 30 s", 150_000),
            ("5 Min", 300_000),
            ("5MS", 5),
            ("0", 0),
        ] {
            assert_eq!(parse("timeout", text), Ok(millis), "{text}");
        }
        for (text, why) in [
            ("2 30s", "without a unit"),
            ("1 .5s", "without a unit"),
            ("5M", "minutes or months"),
            ("1h 5M", "minutes or months"),
            ("PT10M", "write `timeout = \"10m\"`"),
            ("P1DT1.5S", "write `timeout = \"1d1.5s\"`"),
            ("2us", "whole number"),
        ] {
            assert!(parse("timeout", text).expect_err(text).contains(why), "{text}");
        }
    }

    #[test]
    fn largest_value_fits_and_the_next_does_not() {
        assert_eq!(parse("timeout", "18446744073709551615ms"), Ok(u64::MAX));
        for text in ["18446744073709551616ms", "18446744073709552s", "9999999999999999999999h"] {
            assert_eq!(
                parse("timeout", text),
                Err("`timeout` does not fit in 64-bit milliseconds".to_owned()),
                "{text}"
            );
        }
    }

    #[test]
    fn error_for_a_missing_unit_suggests_only_valid_values() {
        for (name, text, offered) in [
            ("timeout", "2", &["2s", "2ms"][..]),
            ("expire", "2", &["2s"]),
            ("expire", "250", &["250s", "250ms"]),
            ("expire", "90000", &["90000ms"]),
            ("timeout", "99999999999999999999", &[]),
        ] {
            let error = parse(name, text).expect_err(text);
            let quoted: Vec<_> = error.split('"').skip(1).step_by(2).collect();
            // The text itself is quoted first.
            assert_eq!(quoted.get(1..).unwrap_or_default(), offered, "{error}");
        }
    }

    #[test]
    fn negative_duration_is_refused() {
        assert_eq!(parse("expire", "-2s"), Err("`expire` must not be negative".to_owned()));
    }

    #[test]
    fn unreadable_duration_lists_the_units() {
        for text in ["", " ", "s", "2 secz", "2,5s", "+2s", "２s"] {
            let error = parse("timeout", text).expect_err(text);
            assert!(error.starts_with(&format!("cannot read {text:?} as a duration")), "{error}");
            assert!(error.contains("one of `ms`, `s`, `m`, `h`"), "{error}");
        }
    }

    #[test]
    fn display_uses_the_longest_unit_without_remainder() {
        assert_eq!(display(0), "0ms");
        assert_eq!(display(5), "5ms");
        assert_eq!(display(1_500), "1500ms");
        assert_eq!(display(10_000), "10s");
        assert_eq!(display(90_000), "90s");
        assert_eq!(display(86_400_000), "24h");
    }
}
