//! Sends one write, with its session and its write concern.

use mongodb::error::{Error, ErrorKind};

/// Sends a write in the caller's session, or else in an `OwnSession`, which cleans up if the write
/// is cancelled. If the server has no sessions, it builds `$write` again and sends it without one.
///
/// It is a macro because the driver's actions have the same methods, but no common trait.
macro_rules! send {
    ($writer:ident, $filter:expr, $kind:expr, $write:expr) => {{
        use mongodb::action::Action as _;
        use $crate::fenced::{
            own_session::OwnSession, session::send::lacks_sessions, write_concern,
        };

        let mut own = None;
        let session = match $writer.session.as_deref_mut() {
            Some(session) => session,
            None => {
                let lock = $writer.fence.lock;
                let started = OwnSession::start(lock, $writer.collection, $filter, $kind).await?;
                own.insert(started).get()
            }
        };

        // Only the commit of a transaction may have a write concern.
        let concern =
            write_concern::default_for($writer.collection).filter(|_| !$writer.is_in_transaction);
        let write = || $write.optional(concern.clone(), |write, it| write.write_concern(it));

        let mut result = write().session(&mut *session).await;
        $writer.is_replicated = session.operation_time().is_some();

        if let Some(own) = own {
            // A write that may have been sent is not repeated, since it could then apply twice.
            let is_unsent = result.as_ref().is_err_and(lacks_sessions) && !own.may_have_sent();
            own.end();

            if is_unsent {
                result = write().await;
            }
        }

        if concern.is_some() { result.map_err(write_concern::explain) } else { result }
    }};
}

pub(super) use send;

/// The driver returns this error before it sends a write, but also from the retry of a sent one.
pub(super) fn lacks_sessions(error: &Error) -> bool {
    matches!(*error.kind, ErrorKind::SessionsNotSupported)
}
