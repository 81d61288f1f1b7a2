//! Small tools that know nothing about locks.

pub(crate) mod block_on;
pub(crate) mod budget;
pub(crate) mod catch_panic;
pub(crate) mod clock;
pub(crate) mod escaped;
#[cfg(feature = "serde")]
pub(crate) mod fingerprint;
#[cfg(feature = "serde")]
pub(crate) mod json_error;
pub(crate) mod log;
pub(crate) mod mutex;
pub(crate) mod number_hasher;
pub(crate) mod seams;
pub(crate) mod signal;
pub(crate) mod slot;
pub(crate) mod task_stack;
pub(crate) mod throttle;
pub(crate) mod timer_queue;
pub(crate) mod wait_group;
pub(crate) mod warn_once;
pub mod warning;
