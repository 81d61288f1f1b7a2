//! Durations as text.

use std::time::Duration;

/// Reads a duration as files, URLs, the command and the attribute write it.
///
/// # Errors
/// What is wrong with the text, and an example.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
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
