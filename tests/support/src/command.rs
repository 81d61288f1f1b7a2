use std::fs;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::{Process, TempDir, wait_until};

/// No run of a command takes nearly as long.
const HANG: Duration = Duration::from_secs(240);

/// A command that runs as a user runs it. It ends with the test, however that ends.
#[derive(Debug)]
pub struct Running {
    /// For its signals.
    pub process: Process,
    dir: TempDir,
}

/// What a command has left behind.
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
    /// Starts `program` with these arguments, and with no servers but those they name.
    #[must_use]
    pub fn start(program: &str, arguments: &[&str]) -> Self {
        let mut command = Command::new(program);
        command.args(arguments).env_remove("REDIS_URL").env_remove("MONGODB_URI");
        let dir = TempDir::new("command");
        Self { process: Process::spawn(command, dir.path()), dir }
    }

    /// Waits until it writes a line with `label`, and returns the rest of that line.
    ///
    /// # Panics
    /// When it does not.
    #[must_use]
    pub fn told(&self, label: &str) -> String {
        let mut told = None;
        wait_until(label, || {
            let stdout = self.read("out.log");
            let rest = stdout.split_once(label).and_then(|(_, rest)| rest.split_once('\n'));
            told = rest.map(|(rest, _)| rest.to_owned());
            told.is_some()
        });
        told.unwrap_or_default()
    }

    /// Waits until it ends.
    ///
    /// # Panics
    /// When it hangs.
    #[must_use]
    pub fn finish(mut self) -> Output {
        let started = Instant::now();
        let code = loop {
            if let Some(status) = self.process.status() {
                break status.code();
            }
            assert!(started.elapsed() < HANG, "it hangs: {}", self.read("out.log"));
            sleep(Duration::from_millis(10));
        };
        Output { code, stdout: self.read("out.log"), stderr: self.read("err.log") }
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.dir.join(file)).expect("it is UTF-8")
    }
}
