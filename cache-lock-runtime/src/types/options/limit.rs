//! The value of `max_waiters` in a configuration.

use std::fmt;

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{Error, Unexpected, Visitor},
};

use super::UNLIMITED_WAITERS;

/// The number that means this depends on the platform, and is too large for some formats.
const UNLIMITED: &str = "unlimited";

/// A binary format stores it as text, since such a format may not say which type comes next.
#[derive(Clone, Copy)]
pub(super) struct Limit(pub(super) usize);

impl Serialize for Limit {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            UNLIMITED_WAITERS => serializer.serialize_str(UNLIMITED),
            calls if serializer.is_human_readable() => calls.serialize(serializer),
            calls => serializer.serialize_str(&calls.to_string()),
        }
    }
}

impl<'de> Deserialize<'de> for Limit {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            deserializer.deserialize_any(LimitVisitor)
        } else {
            deserializer.deserialize_str(LimitVisitor)
        }
    }
}

struct LimitVisitor;

impl Visitor<'_> for LimitVisitor {
    type Value = Limit;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a number from 1 to 65535, or {UNLIMITED:?}")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Limit, E> {
        if text.trim().eq_ignore_ascii_case(UNLIMITED) {
            return Ok(Limit(UNLIMITED_WAITERS));
        }

        text.trim().parse().map(Limit).map_err(|_| E::invalid_value(Unexpected::Other(text), &self))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Limit, E> {
        self.visit_str(&number.to_string())
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<Limit, E> {
        self.visit_str(&number.to_string())
    }
}
