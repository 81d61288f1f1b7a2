//! A MongoDB session that does not return to the driver's pool in the middle of a write.
//!
//! The server keeps running a cancelled write, and makes the session's later writes wait for it. So
//! one blocked item would block the next item that gets its session.

use std::time::Duration;

use mongodb::ClientSession;
use tokio::time::sleep;

/// By default, MongoDB has ended any transaction that blocks a write by then.
const SET_ASIDE_FOR: Duration = Duration::from_mins(2);

pub(crate) struct Session {
    session: Option<ClientSession>,
    is_writing: bool,
}

impl Session {
    pub(crate) fn new(session: ClientSession) -> Self {
        Self { session: Some(session), is_writing: false }
    }

    pub(crate) fn get(&mut self) -> &mut ClientSession {
        self.session.as_mut().expect("only the drop takes it")
    }

    pub(crate) fn begin_write(&mut self) -> &mut ClientSession {
        self.is_writing = true;
        self.get()
    }

    pub(crate) fn end_write(&mut self) {
        self.is_writing = false;
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        if self.is_writing {
            let session = self.session.take();
            tokio::spawn(async move {
                sleep(SET_ASIDE_FOR).await;
                drop(session);
            });
        }
    }
}
