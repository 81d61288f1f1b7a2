//! How many connections there are places for.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

/// File descriptors that are not for clients: the database, the locks, the log, and some to spare.
const NOT_FOR_CLIENTS: u64 = 256;

/// So many connections are accepted when all other places are taken.
const RESERVE: usize = 64;

/// The places of a server: as many as it was told, and a reserve.
///
/// An operator has to be able to ask how a full service does, so a connection in
/// the reserve may ask that, and nothing else. It has to ask soon and once, and while it has asked nothing
/// it makes room for a later one, so that the reserve cannot be held.
#[derive(Debug)]
pub(super) struct Places {
    usual: Arc<Semaphore>,
    reserve: Arc<Semaphore>,
    /// The connections in the reserve, the oldest first. One that has asked listens no more.
    silent: Mutex<VecDeque<oneshot::Sender<()>>>,
}

/// What a connection has for as long as it is open.
#[derive(Debug)]
pub(super) struct Place {
    /// In the reserve, where it may only ask how the service does: tells a connection that has asked nothing
    /// that it has to go.
    pub(super) reserved: Option<oneshot::Receiver<()>>,
    pub(super) permit: OwnedSemaphorePermit,
}

impl Places {
    /// So many places, or fewer if there are not enough file descriptors.
    pub(super) fn new(wanted: u32) -> Self {
        Self::with_usual(room(wanted))
    }

    fn with_usual(usual: usize) -> Self {
        Self {
            usual: Arc::new(Semaphore::new(usual)),
            reserve: Arc::new(Semaphore::new(RESERVE)),
            silent: Mutex::default(),
        }
    }

    /// Waits for a place in the reserve: with it, a connection can be accepted.
    ///
    /// # Cancel safety
    /// A connection that has asked nothing may have been told to go.
    pub(super) async fn ready(&self) -> OwnedSemaphorePermit {
        if self.reserve.available_permits() == 0 {
            let mut silent = self.silent();
            while silent.pop_front().is_some_and(|oldest| oldest.send(()).is_err()) {}
        }
        match self.reserve.clone().acquire_owned().await {
            Ok(reserve) => reserve,
            // Nothing closes it.
            Err(_) => std::future::pending().await,
        }
    }

    /// The place of a connection that was accepted: a usual one, if there is one.
    pub(super) fn take(&self, reserve: OwnedSemaphorePermit) -> Place {
        if let Ok(usual) = self.usual.clone().try_acquire_owned() {
            return Place { reserved: None, permit: usual };
        }
        let (tell, told) = oneshot::channel();
        let mut silent = self.silent();
        silent.retain(|other| !other.is_closed());
        silent.push_back(tell);
        Place { reserved: Some(told), permit: reserve }
    }

    fn silent(&self) -> MutexGuard<'_, VecDeque<oneshot::Sender<()>>> {
        self.silent.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// How many connections there is room for, once the limit of file descriptors is as high as it may
/// be.
fn room(wanted: u32) -> usize {
    let room = raise_file_limit();
    let places = u64::from(wanted).min(room.saturating_sub(NOT_FOR_CLIENTS)).max(1);
    if places < u64::from(wanted) {
        tracing::warn!("room for {places} connections only: raise the limit of open files");
    }
    usize::try_from(places).unwrap_or(usize::MAX).min(Semaphore::MAX_PERMITS)
}

/// Raises this process's limit of open files as far as it may, and returns it.
pub fn raise_file_limit() -> u64 {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    let _ = setrlimit(Resource::Nofile, raised);
    // No limit at all is told as `None`.
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Place, Places, RESERVE};

    #[tokio::test]
    async fn the_oldest_in_the_reserve_that_has_asked_nothing_makes_room() {
        let places = Places::with_usual(0);
        let mut reserved = Vec::new();
        for _ in 0..RESERVE {
            let Place { reserved: told, permit } = places.take(places.ready().await);
            reserved.push((told.expect("all others are taken"), permit));
        }
        // It has asked, and is being answered.
        let (told, _answered) = reserved.remove(0);
        drop(told);
        let (told, permit) = reserved.remove(0);
        let oldest = tokio::spawn(async move {
            told.await.expect("it has to go");
            drop(permit);
        });
        let ready = tokio::time::timeout(Duration::from_secs(60), places.ready()).await;
        drop(ready.expect("there is room for the next one"));
        oldest.await.expect("it was told");
        assert!(reserved.iter_mut().all(|(told, _)| told.try_recv().is_err()), "no other was");
    }
}
