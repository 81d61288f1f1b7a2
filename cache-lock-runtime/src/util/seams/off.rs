//! The seams without the feature `test-util`: nothing is replaced.

pub(crate) use std::hash::RandomState;
use std::time::Duration;

use tokio::{runtime::Handle, task::JoinHandle};

pub(crate) const fn nanoseconds() -> Option<u64> {
    None
}

pub(crate) const fn since_epoch() -> Option<Duration> {
    None
}

pub(crate) const fn random() -> Option<u128> {
    None
}

pub(crate) const fn process_name() -> Option<String> {
    None
}

#[derive(Debug)]
pub(crate) struct Host;

impl Host {
    pub(crate) const fn current() -> Self {
        Self
    }

    pub(crate) const fn runtime(&self) -> Option<&Handle> {
        None
    }

    pub(crate) const fn check_caller(&self) -> Result<(), &'static str> {
        Ok(())
    }

    pub(crate) const fn check_blocking(&self) -> Result<(), &'static str> {
        Ok(())
    }

    #[cfg(feature = "redis")]
    pub(crate) const fn check_server(&self) -> Result<(), &'static str> {
        Ok(())
    }
}

#[derive(Debug)]
pub(crate) struct HostedTasks;

impl HostedTasks {
    pub(crate) const fn new() -> Self {
        Self
    }

    pub(crate) fn add(&self, _: JoinHandle<()>) {}

    pub(crate) const fn abort(&self) {}
}
