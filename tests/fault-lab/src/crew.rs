//! The worker processes.

use std::{
    collections::HashSet,
    env,
    path::{Path, PathBuf},
    process::Command,
};

use test_support::{Process, TempDir};

use crate::wire::Assignment;

/// The hidden subcommands that run this program as a worker.
pub(crate) const WORKER: &str = "worker";
pub(crate) const FOREIGN: &str = "foreign";
pub(crate) const SPINNER: &str = "spinner";

#[derive(Debug)]
pub(crate) struct Member {
    // Declared before `dir`, so that the process is killed before its output directory is removed.
    process: Process,
    dir: TempDir,
    assignment: Assignment,
    role: &'static str,
    /// The program of another commit; `None` for this one.
    program: Option<PathBuf>,
}

impl Member {
    pub(crate) fn start(
        program: Option<&Path>,
        role: &'static str,
        assignment: Assignment,
    ) -> Self {
        let dir = TempDir::new("fault-lab");
        let argument = serde_json::to_string(&assignment).expect("it is plain");
        let process = spawn(program, role, &[&argument], &assignment.variables, &dir);
        Self { process, dir, assignment, role, program: program.map(Path::to_owned) }
    }

    pub(crate) fn id(&self) -> u32 {
        self.process.id()
    }

    pub(crate) fn signal(&self, name: &str) {
        self.process.signal(name);
    }

    /// Kills the process with SIGKILL and starts a replacement. Returns the ID of the killed
    /// process.
    pub(crate) fn replace(&mut self) -> u32 {
        let killed = self.process.id();

        let mut assignment = self.assignment.clone();
        assignment.incarnation += 1;
        *self = Self::start(self.program.as_deref(), self.role, assignment);
        killed
    }

    pub(crate) fn incarnation(&self) -> u32 {
        self.assignment.incarnation
    }

    /// The last lines of the process's standard error.
    pub(crate) fn log(&self) -> String {
        self.dir.log_tail("err.log")
    }
}

/// Processes that keep all cores busy until this value is dropped.
#[derive(Debug)]
pub(crate) struct Spinners {
    _processes: Vec<(Process, TempDir)>,
}

impl Spinners {
    pub(crate) fn start() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);

        let mut processes = Vec::new();
        for _ in 0..cores {
            let dir = TempDir::new("fault-lab");
            let process = spawn(None, SPINNER, &[], &[], &dir);
            processes.push((process, dir));
        }
        Self { _processes: processes }
    }
}

fn spawn(
    program: Option<&Path>,
    role: &str,
    arguments: &[&str],
    variables: &[(String, String)],
    dir: &TempDir,
) -> Process {
    let this = || env::current_exe().expect("a program has a file");
    let mut command = Command::new(program.map_or_else(this, Path::to_owned));
    command.arg(role).args(arguments).envs(variables.iter().cloned());

    Process::spawn(command, dir.path())
}

/// The processes that exited although the lab did not kill them.
pub(crate) fn unexpected(dead: &HashSet<u32>, killed: &HashSet<u32>) -> Vec<u32> {
    dead.difference(killed).copied().collect()
}
