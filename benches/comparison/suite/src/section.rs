//! The critical section that every implementation protects, and the check for overlaps.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::net::UnixDatagram;

use crate::clock;

/// The work that runs under the lock.
#[derive(Clone, Debug, Default)]
pub(crate) struct Body {
    pub(crate) work: Work,
    /// Notified when the section has begun.
    pub(crate) notify: Option<Arc<Signal>>,
}

/// How long the section takes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Work {
    /// Nothing at all.
    #[default]
    Nothing,
    /// Lets other tasks of the thread run once.
    Yield,
    /// Sleeps.
    Sleep(Duration),
}

/// When a section ran, in nanoseconds of the clock that all processes share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Interval {
    pub(crate) start: u64,
    pub(crate) end: u64,
}

impl Body {
    pub(crate) async fn run(self) -> Interval {
        let start = clock::now();
        if let Some(signal) = &self.notify {
            signal.send(Notification::Inside);
        }
        match self.work {
            Work::Nothing => {}
            Work::Yield => tokio::task::yield_now().await,
            Work::Sleep(duration) => tokio::time::sleep(duration).await,
        }
        Interval { start, end: clock::now() }
    }
}

/// A message between two processes that take turns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Notification {
    /// The sender is in its section, so the receiver may request the lock.
    Inside = b'!' as isize,
    /// The sender has failed and takes no more turns.
    GaveUp = b'.' as isize,
}

/// The directory for the sockets of two processes.
#[derive(Debug)]
pub(crate) struct SocketDirectory(PathBuf);

impl SocketDirectory {
    pub(crate) fn new() -> std::io::Result<Self> {
        // Socket paths must be short.
        let path = std::env::temp_dir().join(format!("lock-bench-{}", std::process::id()));
        std::fs::create_dir(&path)?;
        Ok(Self(path))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for SocketDirectory {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// A direct channel between two processes, which bypasses the server and the parent.
#[derive(Debug)]
pub(crate) struct Signal {
    socket: UnixDatagram,
    peer: PathBuf,
}

impl Signal {
    /// Binds the socket of `process` (0 or 1) in `directory`, which both processes must use.
    pub(crate) fn open(directory: &Path, process: u32) -> std::io::Result<Self> {
        let path = |process: u32| directory.join(format!("signal-{process}"));
        let own = path(process);
        // An earlier run may have left the file.
        let _ = std::fs::remove_file(&own);
        Ok(Self { socket: UnixDatagram::bind(own)?, peer: path(1 - process) })
    }

    pub(crate) fn send(&self, notification: Notification) {
        // The send fails only if the peer has exited, which the parent detects.
        let _ = self.socket.try_send_to(&[notification as u8], &self.peer);
    }

    pub(crate) async fn receive(&self) -> std::io::Result<Notification> {
        let mut notification = [0];
        self.socket.recv(&mut notification).await?;
        Ok(if notification[0] == Notification::Inside as u8 {
            Notification::Inside
        } else {
            Notification::GaveUp
        })
    }
}

/// Counts the sections that began before an earlier section on the same key had ended.
pub(crate) fn overlaps(mut sections: Vec<(u32, Interval)>) -> u32 {
    sections.sort_by_key(|(key, interval)| (*key, interval.start, interval.end));
    let mut overlaps = 0;
    let mut latest: Option<(u32, u64)> = None;
    for (key, interval) in sections {
        match &mut latest {
            Some((of, end)) if *of == key => {
                overlaps += u32::from(interval.start < *end);
                *end = interval.end.max(*end);
            }
            _ => latest = Some((key, interval.end)),
        }
    }
    overlaps
}

#[cfg(test)]
mod tests {
    use super::{Interval, overlaps};

    fn section(key: u32, start: u64, end: u64) -> (u32, Interval) {
        (key, Interval { start, end })
    }

    #[test]
    fn only_sections_on_the_same_key_overlap() {
        assert_eq!(overlaps(vec![section(0, 5, 9), section(0, 0, 5), section(1, 2, 7)]), 0);
        assert_eq!(overlaps(vec![section(0, 4, 9), section(0, 0, 5), section(1, 2, 7)]), 1);
        // Both later sections overlap the first.
        assert_eq!(overlaps(vec![section(0, 0, 9), section(0, 1, 2), section(0, 3, 4)]), 2);
    }
}
