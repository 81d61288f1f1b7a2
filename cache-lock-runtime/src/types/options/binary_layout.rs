//! The fields of the options in a binary format, which must never change.
//!
//! Such a format may store neither their names nor their number, so a further field would be read
//! from the value after the options. `release` is never written, so its place holds `max_waiters`,
//! as a further variant. A later option needs another variant there, which holds `max_waiters` too.

use serde::{Deserializer, de::Visitor, forward_to_deserialize_any};

const FIELDS: &[&str] = &[
    "timeout",
    "expire",
    "renew",
    "max_hold",
    "on_lost",
    "background_release",
    "retain",
    "hold_at_least",
    "release",
    "reentrant",
    "fair",
];

/// Ends a struct after these fields. A format that stores names, as BSON does, still passes on the
/// others.
pub(super) struct BinaryLayout<D>(pub(super) D);

impl<'de, D: Deserializer<'de>> Deserializer<'de> for BinaryLayout<D> {
    type Error = D::Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.0.deserialize_struct("Configured", FIELDS, visitor)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit
        unit_struct newtype_struct seq tuple tuple_struct map struct enum identifier ignored_any
    }
}
