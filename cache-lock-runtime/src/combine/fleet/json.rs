//! Items and results as JSON. A parcel and its outcome have one line for each call.

#[cfg(test)]
mod tests;
mod unordered;

use serde::{Serialize, de::DeserializeOwned};

use crate::util::{
    fingerprint::{fingerprint, why_changed},
    json_error,
};

/// A type that `fleet` can send to another process.
#[diagnostic::on_unimplemented(
    message = "`fleet` cannot send `{Self}` to another process",
    label = "items and results travel as JSON",
    note = "add `#[derive(Serialize, Deserialize)]` to the types of the items and the results"
)]
pub trait Json: Serialize + DeserializeOwned {}

#[diagnostic::do_not_recommend]
impl<T: Serialize + DeserializeOwned> Json for T {}

/// Begins a line that has the reason for a failure in place of results.
const FAILURE: char = '!';
/// The limit, in characters. Each call of a group gets the reason, so a long one enlarges the
/// verdict many times over.
const LONGEST_REASON: usize = 500;

/// Returns one line, or the reason why the value would not arrive unchanged.
pub(super) fn encode<T: Json>(value: &T) -> Result<String, String> {
    // Only a `RawValue` can contain a line break.
    let mut line = serde_json::to_string(value).map_err(text)?;
    if line.contains('\n') {
        line = line.replace('\n', " ");
    }

    let read: T = serde_json::from_slice(line.as_bytes()).map_err(text)?;

    if fingerprint(&read).map_err(text)? != fingerprint(value).map_err(text)? {
        return Err(why_changed(&line));
    }
    Ok(line)
}

/// Returns `None` if this build cannot read the line, or would drop, add or change a field.
///
/// It encodes the value again, since a deserializer does not see the fields that are ignored inside
/// `flatten` or a tagged enum.
pub(super) fn decode_whole<T: Json>(line: &[u8]) -> Option<T> {
    let value = serde_json::from_slice(line).ok()?;
    let again = serde_json::to_vec(&value).ok()?;

    // A map or a set may have another order now.
    let is_whole = again == line || unordered::hash(&again) == unordered::hash(line);

    is_whole.then_some(value)
}

fn text(error: serde_json::Error) -> String {
    json_error::describe(&error)
}

pub(super) fn failure_line(reason: &str) -> String {
    let reason = reason.chars().take(LONGEST_REASON).map(|one| if one == '\n' { ' ' } else { one });
    [FAILURE].into_iter().chain(reason).collect()
}

pub(super) fn failure_in(line: &[u8]) -> Option<&str> {
    str::from_utf8(line).ok()?.strip_prefix(FAILURE)
}

pub(super) fn lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split(|byte| *byte == b'\n')
}
