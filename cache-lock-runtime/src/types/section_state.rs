//! The part of a section that its holder shares with a shutdown and with reentrant calls.
//!
//! It is stored in the lease's allocation, since one more would slow every lock. The lease reads only
//! whether an inner call is running, and only `Section` changes the stage.

use std::sync::{Arc, OnceLock};

use super::{ending::Stage, inner_calls::InnerCalls};
use crate::util::{clock::Instant, mutex::Mutex};

#[derive(Debug, Default)]
pub(crate) struct SectionState {
    pub(crate) progress: Mutex<Progress>,
    /// The reentrant calls of the body, once there has been one.
    pub(crate) inner_calls: OnceLock<Arc<InnerCalls>>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Progress {
    pub(crate) stage: Stage,
    /// When a reentrant body with a lock delay was last cut off.
    pub(crate) inner_cut_off: Option<Instant>,
}

impl Progress {
    pub(crate) fn has_ended(self) -> bool {
        matches!(self.stage, Stage::Keeping | Stage::Ended)
    }
}
