//! Runs the service as a child process, for the load generator and for tests.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{ExitStatus, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

/// A running `booking` process. It is killed when this value is dropped, and exits if this process
/// is killed.
#[derive(Debug)]
pub struct Replica {
    process: Child,
    address: SocketAddr,
    /// This pipe closes when this process exits for any reason, which stops the child.
    _input: Option<ChildStdin>,
    /// The rest of the child's output after the line with its address. The pipe must stay open.
    _output: Lines<BufReader<ChildStdout>>,
}

impl Replica {
    /// Starts `program` on a free port, with these arguments and variables, and waits until it
    /// listens.
    ///
    /// # Errors
    /// When the child exits before it listens. It reports the reason on standard error.
    pub async fn start<'a>(
        program: &Path,
        arguments: &[&str],
        variables: impl IntoIterator<Item = (&'a str, &'a str)>,
        stderr: Stdio,
    ) -> io::Result<Self> {
        let mut process = Command::new(program)
            .args(["--listen", "127.0.0.1:0", "--end-with-stdin"])
            .args(arguments)
            .envs(variables)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(stderr)
            .kill_on_drop(true)
            .spawn()?;
        let input = process.stdin.take();
        let stdout = process.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let mut output = BufReader::new(stdout).lines();
        let line = output.next_line().await?.unwrap_or_default();
        let address = line.rsplit_once("http://").and_then(|(_, address)| address.parse().ok());
        let address = address.ok_or_else(|| {
            io::Error::other("a replica exited before it was listening".to_owned())
        })?;
        Ok(Self { process, address, _input: input, _output: output })
    }

    /// Where it listens.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The process ID, while the process runs.
    #[must_use]
    pub fn id(&self) -> Option<u32> {
        self.process.id()
    }

    /// Sends SIGTERM.
    ///
    /// # Errors
    /// When the process has exited.
    pub fn terminate(&self) -> io::Result<()> {
        self.signal(Signal::TERM)
    }

    /// Sends a signal.
    ///
    /// # Errors
    /// When the process has exited.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        let pid = self.process.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
        kill_process(pid.ok_or(io::ErrorKind::NotFound)?, signal)?;
        Ok(())
    }

    /// Waits for the process to exit.
    ///
    /// # Errors
    /// When it cannot be waited for.
    pub async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.process.wait().await
    }
}
