//! Stubs for builds without the feature `metrics`: empty types and functions.

use std::time::Duration;

use crate::{
    protocol::effects::LeaseEvent,
    types::{error::LostReason, key::LockKey, kind::LockKind},
};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Prefix;

#[derive(Debug)]
pub(crate) struct Counted;

#[derive(Debug)]
pub(crate) struct LockMetrics;

impl LockMetrics {
    pub(crate) fn new<'a>(_: impl Iterator<Item = &'a str>) -> Self {
        Self
    }

    pub(crate) fn prefix(&self, _: &LockKey) -> Prefix {
        Prefix
    }

    pub(crate) fn waiter(&self, _: Prefix) -> Counted {
        Counted
    }

    pub(crate) fn share(&self, _: Prefix, _: LockKind) -> Counted {
        Counted
    }

    pub(crate) fn acquired(&self, _: Prefix, _: Duration) {}

    pub(crate) fn contended(&self, _: Prefix, _: Duration) {}

    pub(crate) fn failed(&self, _: Prefix) {}

    pub(crate) fn failed_request(&self, _: Prefix) {}

    pub(crate) fn held(&self, _: Prefix, _: Duration) {}

    pub(crate) fn lost(&self, _: Prefix, _: LostReason) {}

    pub(crate) fn renewed(&self, _: Prefix, _: bool) {}

    pub(crate) fn group(&self, _: Prefix, _: u64) {}

    pub(crate) fn failed_group(&self, _: Prefix) {}

    pub(crate) fn lease_event(&self, _: Prefix, _: LeaseEvent) {}
}

#[cfg(feature = "redis")]
#[derive(Clone, Debug)]
pub(crate) struct ConnectionMetrics;

#[cfg(feature = "redis")]
impl ConnectionMetrics {
    pub(crate) fn new() -> Self {
        Self
    }

    pub(crate) fn connection(&self) -> Counted {
        Counted
    }

    pub(crate) fn requests_in_flight(&self, _: u32) -> Counted {
        Counted
    }

    pub(crate) fn request_in_backlog(&self) -> Counted {
        Counted
    }
}
