//! Durations in arguments: `"250ms"`, `"2s"`, `"1m"`, or a bare integer of milliseconds.

const UNITS: [(&str, u64); 4] = [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000)];

const EXPIRE_MIN: u64 = 100;
const EXPIRE_MAX: u64 = 24 * 3_600_000;
const RETAIN_MAX: u64 = 1_000;

/// Reads `text` as milliseconds. The error names the argument `name`.
pub(crate) fn parse(name: &str, text: &str) -> Result<u64, String> {
    if text.starts_with('-') {
        return Err(negative(name));
    }
    let digits = text.len() - text.trim_start_matches(|c: char| c.is_ascii_digit()).len();
    let (number, unit) = text.split_at(digits);
    if number.is_empty() {
        return Err(unreadable(text));
    }
    if unit.is_empty() {
        return Err(without_unit(name, number, &format!("{text:?} has no unit")));
    }
    let Some(&(_, factor)) = UNITS.iter().find(|(known, _)| *known == unit) else {
        return Err(unreadable(text));
    };
    number
        .parse::<u64>()
        .ok()
        .and_then(|number| number.checked_mul(factor))
        .ok_or_else(|| too_long(name))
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

/// The message for a bare integer that is too small for milliseconds.
pub(crate) fn bare(name: &str, millis: u64) -> String {
    let problem =
        format!("a bare integer counts milliseconds, and {millis}ms is probably a mistake");
    without_unit(name, &millis.to_string(), &problem)
}

/// The error for a number without a unit. It offers only what the argument accepts.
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

/// The argument with this duration, for an error that offers it; or why it is refused.
pub(crate) fn accepted(name: &str, text: &str) -> Result<String, String> {
    parse(name, text).and_then(|millis| check(name, millis))?;
    Ok(format!("`{name} = {text:?}`"))
}

/// Checks the limits of an argument. Only `expire`, `retain` and `hold_at_least` have any.
pub(crate) fn check(name: &str, millis: u64) -> Result<(), String> {
    let shown = display(millis);
    match millis {
        _ if name == "retain" && millis > RETAIN_MAX => Err(format!(
            "`retain` is {shown}; it must be at most 1s, since other processes may have to wait that long"
        )),
        _ if name == "hold_at_least" && millis > EXPIRE_MAX => Err(format!(
            "`hold_at_least` is {shown}; it must be at most 24h, since only `force_release` frees the lock sooner"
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
        "cannot read {text:?} as a duration; expected a whole number and one of `ms`, `s`, `m`, `h`, such as \"2s\""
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
    fn missing_unit_is_answered_with_accepted_spellings() {
        for (name, text, offered) in [
            ("timeout", "2", &["2s", "2ms"][..]),
            ("timeout", "0", &["0s", "0ms"]),
            ("expire", "2", &["2s"]),
            ("expire", "250", &["250s", "250ms"]),
            ("expire", "90000", &["90000ms"]),
            ("expire", "0", &[]),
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
        for text in [
            "", " ", "s", "2 sec", "2 s", " 2s", "2s ", "2S", "2.5s", "2us", "2d", "1m30s", "+2s",
            "２s",
        ] {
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
