//! Identifies a body, so that an error can say in which one it arose.

use std::{
    num::NonZeroU64,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

/// No two bodies of a process have the same ID, since an error can outlive its body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BodyId(NonZeroU64);

impl BodyId {
    pub(crate) fn next() -> Self {
        static ISSUED: AtomicU64 = AtomicU64::new(0);
        Self(NonZeroU64::MIN.saturating_add(ISSUED.fetch_add(1, Relaxed)))
    }
}
