use std::fs;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::{Process, TempDir, wait_until};

/// This is far longer than any command runs. It only turns a hang into a failure.
const HANG: Duration = Duration::from_mins(4);

/// A command that is run as a user would run it. It is killed when the test ends, even by a panic.
#[derive(Debug)]
pub struct Running {
    /// The process, so that a test can send it signals.
    pub process: Process,
    dir: TempDir,
}

/// The exit code and the output of a finished command.
#[derive(Debug)]
pub struct Output {
    /// The exit code.
    pub code: Option<i32>,
    /// Standard output.
    pub stdout: String,
    /// Standard error.
    pub stderr: String,
}

impl Running {
    /// Starts `program` with these arguments, and without `REDIS_URL` and `MONGODB_URI` in its
    /// environment.
    #[must_use]
    pub fn start(program: &str, arguments: &[&str]) -> Self {
        let mut command = Command::new(program);
        command.args(arguments).env_remove("REDIS_URL").env_remove("MONGODB_URI");
        let dir = TempDir::new("command");
        Self { process: Process::spawn(command, dir.path()), dir }
    }

    /// Waits until the command writes a line with `label`, and returns the rest of that line.
    ///
    /// # Panics
    ///
    /// When no such line appears.
    #[must_use]
    pub fn wait_for_line(&self, label: &str) -> String {
        let mut found = None;
        wait_until(label, || {
            let stdout = self.read("out.log");
            let rest = stdout.split_once(label).and_then(|(_, rest)| rest.split_once('\n'));
            found = rest.map(|(rest, _)| rest.to_owned());
            found.is_some()
        });
        found.unwrap_or_default()
    }

    /// Waits until the command writes `text` to standard error.
    ///
    /// # Panics
    ///
    /// When the text does not appear.
    pub fn wait_for_warning(&self, text: &str) {
        wait_until(text, || self.read("err.log").contains(text));
    }

    /// Waits until the command exits.
    ///
    /// # Panics
    ///
    /// When the command hangs.
    #[must_use]
    pub fn finish(mut self) -> Output {
        let started = Instant::now();
        let code = loop {
            if let Some(status) = self.process.status() {
                break status.code();
            }
            assert!(started.elapsed() < HANG, "the command hangs: {}", self.read("out.log"));
            sleep(Duration::from_millis(10));
        };
        Output { code, stdout: self.read("out.log"), stderr: self.read("err.log") }
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.dir.join(file)).expect("the output is UTF-8")
    }
}
