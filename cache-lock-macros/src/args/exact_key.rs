//! The arguments that `exact_key` replaces or excludes.

use super::Args;

const CONFLICTS: [(&str, &str); 4] = [
    (
        "keys",
        "`exact_key` names a single lock, but `keys` names several; for several exact keys, remove `exact_key` and `prefix`, and pass each as a `LockKey`, as in `keys = [LockKey::new(first), LockKey::new(second)]`",
    ),
    (
        "combine",
        "`exact_key` does not work with `combine`, which must check that the calls of a group have the same arguments; remove `combine` while other code locks this key, since a template escapes its values and may name another lock",
    ),
    (
        "prefix",
        "`exact_key` is the whole key; remove `prefix` and `key`, and build the key in the expression, as in `LockKey::new(prefix).part(value)`. For a key that is already deployed, or that other software locks, put its whole text into `format!`",
    ),
    (
        "key",
        "`exact_key` is the whole key; remove `key`, and build the key in the expression, as in `LockKey::new(prefix).part(value)`. For a key that is already deployed, or that other software locks, put its whole text into `format!`",
    ),
];

impl Args {
    /// Returns the error for the first argument that conflicts with `exact_key`.
    pub(super) fn exact_key_conflict(&self) -> Option<syn::Error> {
        let key = self.exact_key.as_ref()?;
        let (_, message) = CONFLICTS.iter().find(|(name, _)| self.has_seen(name))?;
        Some(syn::Error::new_spanned(key, message))
    }
}
