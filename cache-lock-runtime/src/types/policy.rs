//! What a section's role and options mean for its end. Each role has a row, and the options then
//! make their exceptions.

use std::time::Duration;

use super::{
    kind::Lane,
    options::{OnDrop, OnLost, Role, Settings},
};

/// A longer delay covers slower writes, and pauses the key for longer. The manual promises this time.
pub(super) const LOCK_DELAY: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Policy {
    /// A body that is cut off keeps its lock for the lock delay.
    pub(crate) delays: bool,
    /// `finish_bodies` waits for it.
    pub(crate) is_protected: bool,
    /// The drop of its body gets a warning.
    pub(crate) warns: bool,
    /// The drop of its body shows the deadline of a client.
    pub(crate) has_client: bool,
    /// A loss that is known when the call returns replaces the body's value.
    pub(crate) reports_loss: bool,
    /// Its wait for the lock also serves other calls.
    pub(crate) waits_for_others: bool,
}

impl Role {
    pub(crate) fn policy(self) -> Policy {
        let body = Policy {
            delays: true,
            is_protected: true,
            warns: true,
            has_client: true,
            reports_loss: true,
            waits_for_others: false,
        };

        match self {
            Self::Body | Self::BlockingBody => body,
            Self::Group => Policy { waits_for_others: true, ..body },
            // The drop of a guard looks the same after a cancellation and after a return.
            Self::Guard => Policy { delays: false, is_protected: false, warns: false, ..body },
            // A term is meant to end by a drop or a loss.
            Self::Term => Policy {
                is_protected: false,
                warns: false,
                has_client: false,
                reports_loss: false,
                ..body
            },
            // Its waiters are outside the key's queue, so after a delay they would be served just as
            // they give up, and one delay would follow another. They have its value before the release.
            Self::Flight { is_repeatable } => Policy {
                delays: false,
                warns: !is_repeatable,
                reports_loss: false,
                waits_for_others: true,
                ..body
            },
        }
    }
}

impl Settings {
    pub(crate) fn policy(&self) -> Policy {
        let row = self.role.policy();
        let may_write = self.lane != Lane::Read;
        let cancels = self.on_drop == Some(OnDrop::Cancel);

        Policy {
            // A permit never keeps two writers apart.
            delays: row.delays && self.lane == Lane::Exclusive && !cancels,
            is_protected: row.is_protected && may_write && !cancels,
            warns: row.warns && may_write && self.on_drop.is_none(),
            has_client: row.has_client && may_write,
            reports_loss: row.reports_loss && self.on_lost == OnLost::Cancel,
            ..row
        }
    }

    /// How long the lease outlasts `max_hold`, so that a body that is cut off there still has a lock
    /// to delay.
    pub(crate) fn time_after_max_hold(&self) -> Duration {
        let has_delay = !self.runs_to_end() && self.policy().delays;
        if has_delay { LOCK_DELAY } else { Duration::ZERO }
    }
}
