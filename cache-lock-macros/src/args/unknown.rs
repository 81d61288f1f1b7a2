//! What to say about a name that is not an argument.

use super::table::ARGUMENTS;
use crate::suggest;

/// These arguments weaken the lock or block it, so a similar spelling is no reason to suggest them:
/// `lead` is not `read`, and `hold_at_max` is the opposite of `hold_at_least`.
const NEVER_GUESSED: [&str; 6] = ["hold_at_least", "read", "permits", "reentrant", "renew", "when"];

/// Returns advice for a word that cannot simply be replaced with the name of an argument.
pub(super) fn advice(name: &str) -> Option<&'static str> {
    match name {
        "write" => Some("a lock without `read` is the write lock, so remove `write`"),
        "mode" | "kind" | "access" | "exclusive" | "shared" => Some(
            "remove it for a lock that admits one call at a time across all processes; only `read` and `permits` admit several",
        ),
        "unless" => {
            Some("to run without the lock if a condition is true, negate it: `when = !(..)`")
        }
        "auto_release" | "autoRelease" | "debounce" => Some(
            "to reject a repeated call, put `skip_if_locked` with `hold_at_least` on an empty function, and call that before the work; give it an `expire` of the same time",
        ),
        "lead" | "leader" => Some("to elect a leader, call `LockManager::lead`"),
        _ => None,
    }
}

/// Returns the argument that the name is an alias or a misspelling of.
pub(super) fn meant(name: &str) -> Option<&'static str> {
    if let Some(argument) = ARGUMENTS.iter().find(|argument| argument.aliases.contains(&name)) {
        return Some(argument.name);
    }

    let nearest = suggest::nearest(name, ARGUMENTS.iter().map(|argument| argument.name));
    nearest.filter(|nearest| !NEVER_GUESSED.contains(nearest))
}
