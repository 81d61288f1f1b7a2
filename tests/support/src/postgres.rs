//! A private PostgreSQL server.

use std::fs;
use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt;
use std::process::Command;

use crate::left_out::leave_out;
use crate::process::Process;
use crate::temp_dir::TempDir;
use crate::wait::wait_until;

/// PostgreSQL refuses to run as root, so it then runs as the user `nobody`.
const UNPRIVILEGED: u32 = 65534;

/// A server that listens only on a socket in its own directory.
#[derive(Debug)]
pub struct PostgresServer {
    process: Process,
    dir: TempDir,
}

impl PostgresServer {
    /// Starts a server, or leaves the test out if the machine has none.
    ///
    /// # Panics
    /// When the server does not start.
    #[must_use]
    pub fn start() -> Option<Self> {
        let dir = TempDir::new("postgres");
        if is_root() {
            chown(dir.path(), Some(UNPRIVILEGED), Some(UNPRIVILEGED)).expect("root may do that");
        }

        let mut initdb = program("initdb", &dir);
        initdb.args(["--no-sync", "--auth=trust", "--username=test", "--locale=C", "data"]);
        let Ok(output) = initdb.output() else {
            leave_out("it needs PostgreSQL");
            return None;
        };
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

        let mut postgres = program("postgres", &dir);
        postgres.args(["-D", "data", "-F", "-h", "", "-k"]).arg(dir.path());
        let mut process = Process::spawn(postgres, dir.path());

        wait_until("PostgreSQL listens", || {
            let log = dir.log_tail("err.log");
            assert!(process.is_running(), "PostgreSQL did not start:\n{log}");
            log.contains("ready to accept connections")
        });
        Some(Self { process, dir })
    }

    /// The connection string.
    #[must_use]
    pub fn config(&self) -> String {
        format!("host='{}' user=test dbname=postgres", self.dir.path().display())
    }
}

impl Drop for PostgresServer {
    /// Unlike a kill, this signal also ends the server's children and frees its shared memory.
    fn drop(&mut self) {
        self.process.signal("QUIT");
        wait_until("PostgreSQL ends", || !self.process.is_running());
    }
}

fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Debian keeps the server's programs off the `PATH`.
fn program(name: &str, dir: &TempDir) -> Command {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let installed = versions.map(|version| version.path().join("bin").join(name));
    let path = installed.filter(|path| path.exists()).max().unwrap_or_else(|| name.into());

    let mut command = Command::new(path);
    command.current_dir(dir.path()).env_remove("PGPORT");
    if is_root() {
        command.uid(UNPRIVILEGED).gid(UNPRIVILEGED);
    }
    command
}
