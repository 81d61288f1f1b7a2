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

    humantime::parse_duration(&text.trim().to_lowercase()).map_err(|error| {
        format!("{text:?} is not a duration such as \"10s\" or \"250ms\": {error}")
    })
}
