//! What a caller requests: the kind of lock, and whether it needs a fencing token.

use crate::{
    api::{
        body,
        guards::{Guards, sections},
        section::Section,
    },
    types::{
        error::LockError,
        kind::{Lane, MAX_PERMITS},
        options::Role,
    },
};

/// The kind of access that a caller requests.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Access {
    pub(crate) lane: Lane,
    /// The number of permits, or 0 in another lane.
    pub(super) permits: u16,
    /// The caller needs a fencing token.
    pub(super) fenced: bool,
    pub(crate) role: Role,
}

impl Access {
    pub(crate) const FENCED: Self = Self::exclusive(true);
    pub(crate) const UNFENCED: Self = Self::exclusive(false);
    pub(crate) const READ: Self = Self { lane: Lane::Read, ..Self::UNFENCED };

    pub(crate) const fn exclusive(fenced: bool) -> Self {
        Self { lane: Lane::Exclusive, permits: 0, fenced, role: Role::Guard }
    }

    pub(crate) fn permit(permits: usize) -> Result<Self, LockError> {
        match u16::try_from(permits) {
            Ok(limit) if (1..=MAX_PERMITS).contains(&permits) => {
                Ok(Self { lane: Lane::Permit, permits: limit, ..Self::UNFENCED })
            }
            _ => Err(LockError::InvalidPermits { permits }),
        }
    }

    pub(crate) const fn for_body(self) -> Self {
        self.with_role(Role::Body)
    }

    pub(crate) const fn with_role(self, role: Role) -> Self {
        Self { role, ..self }
    }

    /// The last step of an acquisition.
    pub(crate) fn begin(self, guards: &impl Guards) -> Result<(), LockError> {
        // Without this, a shutdown could release the locks of a body that cannot be cancelled, just
        // before it starts.
        if self.role.is_body() {
            return body::commit(guards);
        }

        // From here on, `hold_at_least` applies to a plain guard. If it applied earlier, a refused or
        // dropped call would keep the lock for a job that has not run.
        if self.role == Role::Guard {
            sections(guards).for_each(Section::complete);
        }
        Ok(())
    }
}
