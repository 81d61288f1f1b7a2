//! Starts the current program again as a child process, and gives it a job.
//!
//! The parent writes the job and any later orders to the child's standard input, and the child
//! writes messages to its standard output. The job is not passed as an argument because it may
//! contain passwords, and any user of the machine can list arguments.

use std::{
    env,
    io::{self, BufRead, BufReader, Read, Write},
    iter,
    process::{self, ChildStdin, Command, Stdio},
    thread::{self, JoinHandle},
};

use serde::{Serialize, de::DeserializeOwned};
use tokio::sync::mpsc::{self, Receiver, UnboundedReceiver};

/// The byte that precedes each JSON text (RFC 7464). It is needed because a test binary also prints
/// other output, even on the same line.
const RECORD_SEPARATOR: u8 = 0x1e;

/// The most bytes that a child may write for one message before it counts as broken.
const MAX_MESSAGE_BYTES: u64 = 1 << 26;

/// How many bytes at the end of a child's standard error are kept.
const STDERR_TAIL_BYTES: usize = 1 << 14;

/// The parent's handle to a child. The child is killed when the handle is dropped, and exits when
/// the parent does.
#[derive(Debug)]
pub struct Child<Message> {
    /// The process, so that the parent can read its ID or kill it in the middle of its work.
    pub process: process::Child,
    orders: ChildStdin,
    messages: Receiver<io::Result<Message>>,
    stderr: Option<JoinHandle<String>>,
}

impl<Message: DeserializeOwned + Send + 'static> Child<Message> {
    /// Starts the current program with these arguments, which must make it call [`accept`].
    ///
    /// # Errors
    /// When the program cannot be started, or ends before it has read the job.
    pub fn start(arguments: &[&str], job: &impl Serialize) -> io::Result<Self> {
        let mut command = Command::new(env::current_exe()?);
        command.args(arguments);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        // A stopped child cannot notice that its parent has exited. With its own process group, the
        // child is then in an orphaned group, and the kernel sends it SIGHUP.
        #[cfg(unix)]
        std::os::unix::process::CommandExt::process_group(&mut command, 0);
        let mut process = command.spawn()?;
        let pipes = (process.stdin.take(), process.stdout.take(), process.stderr.take());
        let (Some(orders), Some(stdout), Some(stderr)) = pipes else {
            return Err(io::ErrorKind::BrokenPipe.into());
        };
        let (sender, messages) = mpsc::channel(100);
        thread::spawn(move || {
            let mut stdout = BufReader::new(stdout);
            let mut messages = iter::from_fn(|| read(&mut stdout).transpose());
            messages.try_for_each(|message| sender.blocking_send(message))
        });
        let stderr = Some(thread::spawn(|| tail_of(stderr)));
        let mut child = Self { process, orders, messages, stderr };
        match child.send(job) {
            Ok(()) => Ok(child),
            Err(error) => Err(child.failed(&error)),
        }
    }

    /// Sends an order to the child.
    ///
    /// # Errors
    /// When the child has ended.
    pub fn send(&self, order: &impl Serialize) -> io::Result<()> {
        write(&self.orders, order)
    }

    /// Returns the next message, or `None` once the child has exited successfully or was killed by
    /// a signal. This method is cancel safe.
    ///
    /// # Errors
    /// When the child has failed or has written an invalid message. The error includes the end of
    /// its standard error.
    pub async fn next(&mut self) -> io::Result<Option<Message>> {
        let message = self.messages.recv().await;
        self.received(message)
    }

    /// A blocking version of [`next`](Self::next), for threads outside a runtime.
    ///
    /// # Errors
    /// As for `next`.
    pub fn blocking_next(&mut self) -> io::Result<Option<Message>> {
        let message = self.messages.blocking_recv();
        self.received(message)
    }

    fn received(&mut self, message: Option<io::Result<Message>>) -> io::Result<Option<Message>> {
        match message {
            Some(Ok(message)) => return Ok(Some(message)),
            Some(Err(error)) => return Err(self.failed(&error)),
            None => {}
        }
        let status = self.process.wait()?;
        // A process that was killed by a signal has no exit code.
        if status.code().is_none_or(|code| code == 0) {
            Ok(None)
        } else {
            Err(self.failed(&status))
        }
    }

    fn failed(&mut self, why: &impl ToString) -> io::Error {
        let _ = self.process.kill();
        let stderr = self.stderr.take().and_then(|reader| reader.join().ok()).unwrap_or_default();
        io::Error::other(format!("{}\n{stderr}", why.to_string()).trim_end())
    }
}

impl<Message> Drop for Child<Message> {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        // Standard error is forwarded, unless an error has already reported it.
        if let Some(Ok(stderr)) = self.stderr.take().map(JoinHandle::join) {
            eprint!("{stderr}");
        }
    }
}

/// Returns the child's job and a receiver for the orders that follow. After this call, the child
/// exits when its parent does.
///
/// # Errors
/// When no parent has written a job.
pub fn accept<Job, Order>() -> io::Result<(Job, UnboundedReceiver<Order>)>
where
    Job: DeserializeOwned,
    Order: DeserializeOwned + Send + 'static,
{
    let mut stdin = BufReader::new(io::stdin());
    let job = read(&mut stdin)?.ok_or(io::ErrorKind::UnexpectedEof)?;
    let (sender, orders) = mpsc::unbounded_channel();
    // This needs its own thread. A runtime cannot shut down while it reads standard input, and a
    // blocked runtime would not notice that the input has closed.
    thread::spawn(move || {
        while let Ok(Some(order)) = read(&mut stdin) {
            let _ = sender.send(order);
        }
        process::exit(1);
    });
    Ok((job, orders))
}

/// Sends a message from the child to its parent.
///
/// # Errors
/// When the parent has ended.
pub fn report(message: &impl Serialize) -> io::Result<()> {
    write(io::stdout().lock(), message)
}

fn write(mut to: impl Write, value: &impl Serialize) -> io::Result<()> {
    let mut text = vec![RECORD_SEPARATOR];
    serde_json::to_writer(&mut text, value)?;
    text.push(b'\n');
    to.write_all(&text)
}

/// Reads the next value. Returns `None` at the end of the input, even in the middle of a value.
fn read<T: DeserializeOwned>(from: &mut impl BufRead) -> io::Result<Option<T>> {
    let (mut from, mut line) = (from.take(MAX_MESSAGE_BYTES), Vec::new());
    while from.read_until(b'\n', &mut line)? > 0 {
        let text =
            line.iter().rposition(|byte| *byte == RECORD_SEPARATOR).map(|mark| &line[mark + 1..]);
        if let Some(text) = text.filter(|text| text.ends_with(b"\n")) {
            return Ok(Some(serde_json::from_slice(text)?));
        }
        line.clear();
    }
    if from.limit() > 0 { Ok(None) } else { Err(io::Error::other("a flood without a message")) }
}

fn tail_of(mut output: impl Read) -> String {
    let (mut end, mut chunk) = (Vec::new(), [0; STDERR_TAIL_BYTES]);
    while let Ok(length @ 1..) = output.read(&mut chunk) {
        end.extend(&chunk[..length]);
        end.drain(..end.len().saturating_sub(STDERR_TAIL_BYTES));
    }
    String::from_utf8_lossy(&end).into_owned()
}
