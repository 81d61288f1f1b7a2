use std::fs::{self, File};
use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::wait::wait_until;

/// A child process that does not outlive this process.
///
/// `Drop` kills the child. If this process is killed and no `Drop` runs, a watcher kills the child
/// instead. The watcher is a shell that waits for EOF on a pipe whose write end only this process
/// holds.
#[derive(Debug)]
pub struct Process {
    server: Child,
    watcher: Child,
}

/// The watcher's script. It must outlive the test, so it ignores terminal signals. Child and
/// watcher get their own process groups.
const WATCH: &str = r#"trap '' INT TERM HUP; read -r _; kill -KILL "$1"; rm -rf "$2""#;

impl Process {
    /// Starts `command`, with its output in `out.log` and `err.log` in `dir`. If this process is
    /// killed, the watcher also removes `dir`.
    ///
    /// # Panics
    /// When the command cannot be run.
    #[must_use]
    pub fn spawn(command: Command, dir: &Path) -> Self {
        let program = command.get_program().to_owned();
        Self::try_spawn(command, dir)
            .unwrap_or_else(|error| panic!("cannot run {}: {error}", program.display()))
    }

    pub(crate) fn try_spawn(mut command: Command, dir: &Path) -> io::Result<Self> {
        raise_limit_of_open_files();

        let log = |name: &str| File::create(dir.join(name)).expect("the directory is writable");
        let server = command
            .stdin(Stdio::null())
            .stdout(log("out.log"))
            .stderr(log("err.log"))
            .process_group(0)
            .spawn()?;

        let watcher = Command::new("sh")
            .args(["-c", WATCH, "watcher"])
            .arg(server.id().to_string())
            .arg(dir)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()
            .expect("there is a shell");

        Ok(Self { server, watcher })
    }

    /// The process ID.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.server.id()
    }

    /// Whether the process is still running.
    pub fn is_running(&mut self) -> bool {
        self.status().is_none()
    }

    /// The exit status, if the process has exited.
    ///
    /// # Panics
    ///
    /// When the operating system does not report the status.
    pub fn status(&mut self) -> Option<ExitStatus> {
        self.server.try_wait().expect("the process is our child")
    }

    /// Sends a signal by its name, such as `STOP`.
    ///
    /// # Panics
    /// When the signal cannot be sent.
    pub fn signal(&self, name: &str) {
        signal(self.id(), name);
    }
}

/// Sends a signal, by name, to the process with this ID.
///
/// # Panics
///
/// When the signal cannot be sent.
pub fn signal(process: u32, name: &str) {
    let kill = Command::new("sh")
        .args(["-c", r#"kill -"$1" "$2""#, "kill", name])
        .arg(process.to_string())
        .status();
    assert!(kill.expect("there is a shell").success(), "cannot send {name} to process {process}");
}

/// Stops a process with SIGSTOP. On Linux, it also waits until the signal has been delivered.
pub fn freeze(process: u32) {
    signal(process, "STOP");

    if cfg!(target_os = "linux") {
        let stat = format!("/proc/{process}/stat");
        wait_until("the process is stopped", || {
            fs::read_to_string(&stat).is_ok_and(|text| text.contains(") T "))
        });
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Kill the watcher first: once the server is reaped, another process may reuse its ID.
        for child in [&mut self.watcher, &mut self.server] {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// The tests of a binary share one limit, which starts at 256 on macOS.
fn raise_limit_of_open_files() {
    /// macOS refuses more, even if its hard limit is infinite.
    const WANTED: u64 = 10_240;

    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let raised = maximum.unwrap_or(WANTED).min(WANTED);

    if current.is_some_and(|current| current < raised) {
        let limit = Rlimit { current: Some(raised), maximum };
        setrlimit(Resource::Nofile, limit).expect("it is within the hard limit");
    }
}
