//! The connection limit. Each open connection occupies a *place*.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

/// File descriptors that are not for clients: the database, the locks, the log, and some to spare.
const NOT_FOR_CLIENTS: u64 = 256;

/// The number of extra connections that are accepted when all regular places are taken.
const RESERVE: usize = 64;

/// The places of a server: the configured number, plus a reserve.
///
/// An operator must be able to check a full service, so a reserve connection may query health and
/// metrics, and nothing else. It must send its single request promptly, and until it does, a newer
/// connection can evict it. So clients cannot tie up the reserve.
#[derive(Debug)]
pub(super) struct Places {
    usual: Arc<Semaphore>,
    reserve: Arc<Semaphore>,
    /// The eviction signals of the reserve connections, oldest first. A connection that has sent a
    /// request drops its receiver.
    silent: Mutex<VecDeque<oneshot::Sender<()>>>,
}

/// The place that a connection holds while it is open.
#[derive(Debug)]
pub(super) struct Place {
    /// Set for a reserve connection. It signals the eviction of a connection that has not sent a
    /// request.
    pub(super) reserved: Option<oneshot::Receiver<()>>,
    pub(super) permit: OwnedSemaphorePermit,
}

impl Places {
    /// Creates `wanted` places, or fewer if there are not enough file descriptors.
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
    /// A dropped call may have evicted a connection that had not sent a request.
    pub(super) async fn ready(&self) -> OwnedSemaphorePermit {
        if self.reserve.available_permits() == 0 {
            let mut silent = self.silent();
            while silent.pop_front().is_some_and(|oldest| oldest.send(()).is_err()) {}
        }
        match self.reserve.clone().acquire_owned().await {
            Ok(reserve) => reserve,
            // The semaphore is never closed.
            Err(_) => std::future::pending().await,
        }
    }

    /// Assigns a place to an accepted connection: a regular one if any is free, and otherwise
    /// `reserve`.
    pub(super) fn take(&self, reserve: OwnedSemaphorePermit) -> Place {
        if let Ok(usual) = self.usual.clone().try_acquire_owned() {
            return Place { reserved: None, permit: usual };
        }
        let (evict, eviction) = oneshot::channel();
        let mut silent = self.silent();
        silent.retain(|other| !other.is_closed());
        silent.push_back(evict);
        Place { reserved: Some(eviction), permit: reserve }
    }

    fn silent(&self) -> MutexGuard<'_, VecDeque<oneshot::Sender<()>>> {
        self.silent.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Raises the limit of file descriptors, and returns how many of the `wanted` connections fit
/// within it.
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
    // `None` means unlimited.
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Place, Places, RESERVE};

    #[tokio::test]
    async fn the_oldest_reserve_connection_without_a_request_is_evicted() {
        let places = Places::with_usual(0);
        let mut reserved = Vec::new();
        for _ in 0..RESERVE {
            let Place { reserved: eviction, permit } = places.take(places.ready().await);
            reserved.push((eviction.expect("all others are taken"), permit));
        }
        // This connection has sent its request, and is being served.
        let (eviction, _served) = reserved.remove(0);
        drop(eviction);
        let (eviction, permit) = reserved.remove(0);
        let oldest = tokio::spawn(async move {
            eviction.await.expect("it has to go");
            drop(permit);
        });
        let ready = tokio::time::timeout(Duration::from_mins(1), places.ready()).await;
        drop(ready.expect("there is room for the next one"));
        oldest.await.expect("it was evicted");
        assert!(
            reserved.iter_mut().all(|(eviction, _)| eviction.try_recv().is_err()),
            "no other was"
        );
    }
}
