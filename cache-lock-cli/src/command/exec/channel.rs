//! The socket between `exec` and its watchdog, and the messages on it.

use std::{
    ffi::OsString,
    io::{self, BufRead, BufReader, IoSlice, IoSliceMut, Write},
    mem::{self, MaybeUninit},
    os::{
        fd::{AsFd, OwnedFd},
        unix::net::UnixStream,
    },
    task::Poll,
    time::Duration,
};

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{deadline::Timing, ended::Ended};

/// The first message from `exec`. If the command were passed as arguments, the watchdog would match
/// `pkill -f COMMAND`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Setup {
    pub(super) program: OsString,
    pub(super) arguments: Vec<OsString>,
    pub(super) timing: Timing,
    /// Empty if there is none.
    pub(super) namespace: String,
    /// False with `--on-lost warn`.
    pub(super) needs_lock: bool,
    /// The process group of `exec`, if the command joins that and not the watchdog's.
    pub(super) shared_group: Option<i32>,
}

/// From `exec` to the watchdog.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Order {
    /// The end of the lease, by [`now`](super::deadline::now). The first such message starts the
    /// command.
    Lease(Duration),
    /// The lock is lost.
    End,
    /// `exec` has received this terminating signal.
    Forward(i32),
    /// `exec` has received one of the [`FAULTS`](super::signals::FAULTS). The watchdog blocks them,
    /// so it could not relay one that is sent to its group.
    Fault(i32),
}

/// From the watchdog to `exec`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Report {
    /// Signals to the process group no longer affect the watchdog.
    Ready,
    /// The command failed to start with this `errno`.
    CannotRun(i32),
    /// The command was not started, as too little of the lease was left.
    TooLate,
    /// The command was stopped by this signal.
    Stopped(i32),
    /// The command's process group has received an INT that did not come from `exec`.
    CtrlC,
    /// The command was interrupted, and its descendants have outlasted the grace period.
    Lingering,
    /// The watchdog has begun to terminate the command, because the lock is lost or about to
    /// expire.
    Ending,
    /// The lock may be released.
    Ended(Ended),
}

/// One end of the socket. Each message is a line of JSON.
#[derive(Debug)]
pub(super) struct Channel {
    reader: BufReader<UnixStream>,
    partial_line: Vec<u8>,
}

impl Channel {
    pub(super) fn new(socket: UnixStream) -> Self {
        Self { reader: BufReader::new(socket), partial_line: Vec::new() }
    }

    pub(super) fn socket(&self) -> &UnixStream {
        self.reader.get_ref()
    }

    /// Errors are ignored: `receive` reports a dead peer, and a frozen peer must not block the
    /// sender.
    pub(super) fn send(&self, message: &impl Serialize) {
        if let Ok(mut line) = serde_json::to_vec(message) {
            line.push(b'\n');
            let _ = self.socket().write_all(&line);
        }
    }

    /// The next message, or `None` if the peer is dead. Only a non-blocking socket returns
    /// `Pending`.
    pub(super) fn receive<T: DeserializeOwned>(&mut self) -> Poll<Option<T>> {
        match self.reader.read_until(b'\n', &mut self.partial_line) {
            Ok(_) => {
                let line = mem::take(&mut self.partial_line);
                Poll::Ready(serde_json::from_slice(&line).ok())
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Poll::Pending,
            Err(_) => Poll::Ready(None),
        }
    }

    /// The next message of a blocking socket.
    pub(super) fn wait_for<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        match self.receive() {
            Poll::Ready(Some(message)) => Ok(message),
            _ => Err(io::Error::other("the watchdog did not start")),
        }
    }

    /// Sends the standard input of `exec`, before any message. The watchdog cannot inherit it,
    /// because the watchdog's standard input is the socket.
    pub(super) fn send_stdin(&self) -> io::Result<()> {
        let stdin = io::stdin();
        let descriptors = [stdin.as_fd()];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(&descriptors));

        sendmsg(self.socket(), &[IoSlice::new(&[0])], &mut control, SendFlags::empty())?;
        Ok(())
    }

    pub(super) fn receive_stdin(&self) -> io::Result<OwnedFd> {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        recvmsg(self.socket(), &mut [IoSliceMut::new(&mut [0])], &mut control, RecvFlags::empty())?;

        let stdin = control.drain().find_map(|message| match message {
            RecvAncillaryMessage::ScmRights(mut descriptors) => descriptors.next(),
            _ => None,
        });

        // A clone has close-on-exec set, so the command does not get its input twice.
        stdin.ok_or(io::ErrorKind::UnexpectedEof)?.try_clone()
    }
}
