use sha2::{Digest, Sha256};
use uuid::{Builder, Uuid};

use super::{Email, NewSlot, SlotId, UserId};

/// The `Idempotency-Key` with which a client makes a request safe to retry, as described in
/// draft-ietf-httpapi-idempotency-key-header.
///
/// The id of the created resource is derived from the key, so the database's unique ids prevent
/// duplicates. There is no table of keys to store, bound or share between replicas, and no moment
/// at which a key is recorded without its result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdempotencyKey(Vec<u8>);

impl IdempotencyKey {
    /// Reads the header's value, in quotation marks (as the draft has it) or without them (as many
    /// clients send it). Both are the same key. Any bytes will do, since the key is only hashed.
    /// Returns `None` if the value is empty.
    #[must_use]
    pub fn parse(value: impl AsRef<[u8]>) -> Option<Self> {
        let value = value.as_ref().trim_ascii();
        let quoted = value.strip_prefix(b"\"").and_then(|rest| rest.strip_suffix(b"\""));
        Some(quoted.unwrap_or(value)).filter(|key| !key.is_empty()).map(|key| Self(key.to_owned()))
    }

    /// The id of the slot that `creator` creates with this key.
    #[must_use]
    pub fn slot(&self, creator: UserId) -> SlotId {
        SlotId(self.id("slot", creator.0.as_bytes()))
    }

    /// The id of a slot in the series that `creator` creates with this key. It also depends on the
    /// slot's contents, since a user who goes back, edits the form and resubmits it wants different
    /// slots.
    #[must_use]
    pub fn slot_of_series(&self, creator: UserId, slot: &NewSlot) -> SlotId {
        let times = [slot.starts, slot.ends].map(|time| time.unix_timestamp().to_be_bytes());
        let mut owner = creator.0.as_bytes().to_vec();
        owner.extend(times.as_flattened());
        owner.extend(slot.title.as_str().as_bytes());
        SlotId(self.id("series", &owner))
    }

    /// The id of the account that is registered for `email` with this key.
    #[must_use]
    pub fn user(&self, email: &Email) -> UserId {
        UserId(self.id("user", email.as_str().as_bytes()))
    }

    /// Derives a version 8 UUID. One owner's key cannot produce another owner's id without matching
    /// 122 bits of SHA-256.
    fn id(&self, kind: &str, owner: &[u8]) -> Uuid {
        let mut hash = Sha256::new();
        for part in [kind.as_bytes(), owner, &self.0] {
            // Prefix each part with its length, so that different lists of parts never have the
            // same bytes.
            hash.update(u64::try_from(part.len()).unwrap_or(u64::MAX).to_be_bytes());
            hash.update(part);
        }
        let mut bytes = [0; 16];
        bytes.copy_from_slice(&hash.finalize()[..16]);
        Builder::from_custom_bytes(bytes).into_uuid()
    }
}

#[cfg(test)]
mod tests {
    use super::{Email, IdempotencyKey, UserId};

    #[test]
    fn a_key_is_any_text_with_or_without_quotation_marks() {
        let key = IdempotencyKey::parse("a-1");
        assert!(key.is_some());
        assert_eq!(IdempotencyKey::parse(" \"a-1\" "), key);
        assert_eq!(IdempotencyKey::parse("a,b"), IdempotencyKey::parse("\"a,b\""));
        assert_ne!(IdempotencyKey::parse("café"), IdempotencyKey::parse("cafe"));
        for empty in ["", " ", "\"\""] {
            assert!(IdempotencyKey::parse(empty).is_none(), "{empty}");
        }
    }

    #[test]
    fn the_id_derived_from_a_key_is_stable_and_depends_on_its_owner() {
        let [ann, bob] = [UserId::random(), UserId::random()];
        let [one, two] = ["1", "2"].map(|text| IdempotencyKey::parse(text).expect("it is a key"));
        assert_eq!(one.slot(ann), one.slot(ann));
        assert_ne!(one.slot(ann), one.slot(bob));
        assert_ne!(one.slot(ann), two.slot(ann));
        let email = Email::parse("ann@example.org").expect("it is an address");
        assert_eq!(one.user(&email).to_string(), "e1261566-4e02-811c-ad85-b0764d9ce2b2");
    }
}
