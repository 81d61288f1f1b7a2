//! This program, started again as a child that has a job.
//!
//! The parent writes the job and later orders to the child's standard input, and the child writes messages to its
//! standard output. Arguments would not do: any user of the machine can list them, and a job may hold passwords.

use std::{
    env,
    io::{self, BufRead, BufReader, Read, Write},
    iter,
    process::{self, ChildStdin, Command, Stdio},
    thread::{self, JoinHandle},
};

use serde::{Serialize, de::DeserializeOwned};
use tokio::sync::mpsc::{self, Receiver, UnboundedReceiver};

/// What precedes each text of JSON (RFC 7464). A test binary prints more than messages, also on the same line.
const RECORD: u8 = 0x1e;

/// A child that writes more bytes without a message has gone wild.
const LONGEST: u64 = 1 << 26;

/// How much is kept of what a child writes to standard error: the end of it.
const KEPT: usize = 1 << 14;

/// A child, as its parent sees it. It is killed when this is dropped, and ends when the parent does.
#[derive(Debug)]
pub struct Child<Message> {
    /// For its number, and to kill it in the middle of its work.
    pub process: process::Child,
    orders: ChildStdin,
    messages: Receiver<io::Result<Message>>,
    stderr: Option<JoinHandle<String>>,
}

impl<Message: DeserializeOwned + Send + 'static> Child<Message> {
    /// Starts this program again with these arguments, which have it [`accept`] the job.
    ///
    /// # Errors
    /// When the program cannot be started, or ends before it has read the job.
    pub fn start(arguments: &[&str], job: &impl Serialize) -> io::Result<Self> {
        let mut command = Command::new(env::current_exe()?);
        command.args(arguments);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        // A child that is stopped does not see its parent end. The kernel ends it, if its group is its own.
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
        let stderr = Some(thread::spawn(|| end_of(stderr)));
        let mut child = Self { process, orders, messages, stderr };
        match child.send(job) {
            Ok(()) => Ok(child),
            Err(error) => Err(child.failed(&error)),
        }
    }

    /// Sends an order.
    ///
    /// # Errors
    /// When the child has ended.
    pub fn send(&self, order: &impl Serialize) -> io::Result<()> {
        write(&self.orders, order)
    }

    /// The next message; `None` when the child has ended well or by a signal. No message is lost if the future
    /// is dropped.
    ///
    /// # Errors
    /// When the child has failed or writes what is no message, with the end of its standard error.
    pub async fn next(&mut self) -> io::Result<Option<Message>> {
        let message = self.messages.recv().await;
        self.received(message)
    }

    /// [`next`](Self::next), for threads outside of a runtime.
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
        // A signal leaves no code.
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
        // What no error has told is passed on.
        if let Some(Ok(stderr)) = self.stderr.take().map(JoinHandle::join) {
            eprint!("{stderr}");
        }
    }
}

/// For the child: its job, and the orders that follow. From here on the process ends when its parent does.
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
    // A thread of its own: a runtime that waits for its input does not end, and one that is blocked does not see it.
    thread::spawn(move || {
        while let Ok(Some(order)) = read(&mut stdin) {
            let _ = sender.send(order);
        }
        process::exit(1);
    });
    Ok((job, orders))
}

/// For the child: sends a message to the parent.
///
/// # Errors
/// When the parent has ended.
pub fn report(message: &impl Serialize) -> io::Result<()> {
    write(io::stdout().lock(), message)
}

fn write(mut to: impl Write, value: &impl Serialize) -> io::Result<()> {
    let mut text = vec![RECORD];
    serde_json::to_writer(&mut text, value)?;
    text.push(b'\n');
    to.write_all(&text)
}

/// The next value that was written; `None` at the end, also behind half a value.
fn read<T: DeserializeOwned>(from: &mut impl BufRead) -> io::Result<Option<T>> {
    let (mut from, mut line) = (from.take(LONGEST), Vec::new());
    while from.read_until(b'\n', &mut line)? > 0 {
        let text = line.iter().rposition(|byte| *byte == RECORD).map(|mark| &line[mark + 1..]);
        if let Some(text) = text.filter(|text| text.ends_with(b"\n")) {
            return Ok(Some(serde_json::from_slice(text)?));
        }
        line.clear();
    }
    if from.limit() > 0 { Ok(None) } else { Err(io::Error::other("a flood without a message")) }
}

fn end_of(mut output: impl Read) -> String {
    let (mut end, mut chunk) = (Vec::new(), [0; KEPT]);
    while let Ok(length @ 1..) = output.read(&mut chunk) {
        end.extend(&chunk[..length]);
        end.drain(..end.len().saturating_sub(KEPT));
    }
    String::from_utf8_lossy(&end).into_owned()
}
