//! Durations as text.

use std::time::Duration;

/// Reads a duration as files, URLs, the command and the attribute write it.
///
/// # Errors
/// What is wrong with the text, and an example.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    if let Some(plain) = from_iso_8601(text).filter(|plain| parse_duration(plain).is_ok()) {
        return Err(format!("{text:?} is in the form of ISO 8601; write {plain:?}"));
    }
    if has_split_number(text) {
        return Err(format!(
            "{text:?} has a number without a unit; give each number one, as in \"2m 30s\", and put no space inside a number"
        ));
    }
    if text.split(|c: char| !c.is_alphabetic()).any(|unit| unit == "M") {
        return Err(format!("`M` in {text:?} may mean minutes or months; write `m` for minutes"));
    }

    let normalized = text.trim().to_lowercase();
    if overflows(&normalized) {
        return Err(format!("{text:?} is too long for a duration"));
    }

    humantime::parse_duration(&normalized).map_err(|error| {
        format!("{text:?} is not a duration such as \"10s\" or \"250ms\": {error}")
    })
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

/// Adds up the terms, since humantime panics if their sum is exactly 2^64 seconds. Catching
/// the panic would not help a program with `panic = "abort"`.
fn overflows(text: &str) -> bool {
    let characters = Vec::from_iter(text.chars());
    let is_of_unit = |c: &char| c.is_ascii_alphabetic() || *c == 'µ';
    let terms = characters.chunk_by(|one, next| !is_of_unit(one) || is_of_unit(next));

    // humantime adds the whole part of a term before it refuses its fraction. Only a unit below a
    // second can cause the panic, and such a part has at most 2^64 nanoseconds.
    let most_of_invalid = Duration::from_nanos(u64::MAX);
    let parse = |term| humantime::parse_duration(&String::from_iter(term));
    let mut durations = terms.map(|term| parse(term).unwrap_or(most_of_invalid));

    durations.try_fold(Duration::ZERO, Duration::checked_add).is_none()
}
