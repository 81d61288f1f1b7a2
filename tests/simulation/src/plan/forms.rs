//! Chooses which calls run their section as a body, which are cut off, and their `on_drop`.

use cache_lock::OnDrop;
use fastrand::Rng;

use super::{Kind, Manner, Plan, Request, one_in, pick};

/// How a call runs its section, if its kind can do that with a guard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Form {
    Guard,
    /// A body that never reads its fencing token.
    Body,
    BodyWithToken,
    /// A body in `finish_bodies`.
    WrappedBody,
}

impl Plan {
    pub(super) fn choose_forms(&mut self, random: &mut Rng) {
        const ON_DROP: [OnDrop; 3] = [OnDrop::Delay, OnDrop::Delay, OnDrop::Cancel];

        // Each delay pauses its key, so many seeds keep their guards, and with them their pace.
        let has_bodies = random.bool();
        // A group may run under the lease of another call.
        let of_groups = pick(random, &ON_DROP);

        for job in &mut self.jobs {
            let request = &mut job.request;
            if has_bodies && request.kind.has_forms() && request.form == Form::Guard {
                request.form = pick(
                    random,
                    &[Form::Guard, Form::Body, Form::BodyWithToken, Form::WrappedBody],
                );
            }

            let is_grouped = request.kind.is_grouped();
            request.on_drop = if is_grouped { of_groups } else { pick(random, &ON_DROP) };

            // Most other cancellations come while the call still waits.
            if has_bodies && request.manner == Manner::Awaits && one_in(random, 10) {
                request.manner = Manner::CancelsInSection(random.u64(..=request.hold));
            }
        }
    }
}

impl Kind {
    fn has_forms(self) -> bool {
        matches!(
            self,
            Self::Fenced
                | Self::Unrenewed
                | Self::HoldAtLeast
                | Self::Fair
                | Self::Retained
                | Self::Set
        )
    }
}

impl Request {
    /// Whether its lock has to stay held if its body is cut off.
    pub(crate) fn has_lock_delay(&self) -> bool {
        match self.kind {
            // The attribute overrides the options. Only a shutdown or `max_hold` cuts these bodies off.
            Kind::FinishOnDrop | Kind::Fleet => true,
            Kind::Reentrant | Kind::Combine => self.on_drop == OnDrop::Delay,
            _ => self.form != Form::Guard && self.on_drop == OnDrop::Delay,
        }
    }
}
