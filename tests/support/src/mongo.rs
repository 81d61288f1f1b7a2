//! Private MongoDB servers.

mod failed_write;
mod faults;
mod proxy;
mod wire;

use std::env;
use std::fs;
use std::process::Command;
use std::sync::OnceLock;

pub use self::faults::{Trial, fail_each_write};
pub use self::proxy::{Fate, MongoProxy, MongoRequest};
use crate::port::free_port;
use crate::process::Process;
use crate::temp_dir::TempDir;
use crate::wait::wait_until;

/// The script that runs `mongod`.
const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../scripts/mongodb.sh");
const INITIATE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../scripts/mongodb-initiate.sh");

/// The MongoDB server that the tests of one process share, each with its own database. It is the
/// server in `MONGODB_URI`, or else a private `mongod`.
#[derive(Debug)]
pub struct MongoServer {
    uri: String,
    /// The shared server lives in a static, which is never dropped, so the watcher kills it when
    /// this process exits.
    _private: Option<(Process, TempDir)>,
}

impl MongoServer {
    /// Returns the shared server once it accepts connections. The first call starts it.
    ///
    /// # Panics
    ///
    /// When `MONGODB_URI` is not set and the machine cannot run a server.
    #[must_use]
    pub fn start() -> &'static Self {
        static SHARED: OnceLock<MongoServer> = OnceLock::new();
        SHARED.get_or_init(|| match env::var("MONGODB_URI") {
            Ok(uri) if !uri.is_empty() => Self { uri, _private: None },
            _ => Self::private(),
        })
    }

    /// The connection string.
    #[must_use]
    pub fn uri(&self) -> &str {
        &self.uri
    }

    /// Starts an unshared server, for a program that chooses the name of its database.
    ///
    /// # Panics
    ///
    /// When the machine cannot run a server.
    #[must_use]
    pub fn private() -> Self {
        Self::with(&[])
    }

    /// Starts a replica set of one member, and waits until it accepts writes. Returns `None`
    /// without `mongod`.
    ///
    /// # Panics
    /// When the machine cannot run a server.
    #[must_use]
    pub fn replica_set() -> Option<Self> {
        Self::has_mongod().then(|| Self::with(&["--replSet", "test"]).initiated())
    }

    /// Whether the machine has `mongod`.
    #[must_use]
    pub fn has_mongod() -> bool {
        succeeds(SCRIPT, "--has-mongod")
    }

    /// The port of a private server.
    ///
    /// # Panics
    /// When the URI does not end with a port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.uri
            .rsplit(':')
            .next()
            .and_then(|port| port.parse().ok())
            .expect("the URI ends with the port")
    }

    /// Makes a server that was started with `--replSet` the only member of its set.
    ///
    /// # Panics
    /// When it does not become the primary.
    #[must_use]
    pub fn initiated(self) -> Self {
        assert!(succeeds(INITIATE, &self.port().to_string()), "the replica set has no primary");
        self
    }

    /// Starts `mongod` with these options, or `mongos` if the first one is `--configdb`.
    ///
    /// # Panics
    /// When the server does not start.
    #[must_use]
    pub fn with(options: &[&str]) -> Self {
        let server = (0..5).find_map(|_| Self::on_port(free_port(), options));
        server.expect("MongoDB finds a free port")
    }

    /// Like [`with`](Self::with), but returns `None` if another process has taken the port.
    ///
    /// # Panics
    /// When the server does not start for another reason.
    #[must_use]
    pub fn on_port(port: u16, options: &[&str]) -> Option<Self> {
        let dir = TempDir::new("mongodb");
        let mut command = Command::new(SCRIPT);
        command.arg(dir.path()).arg(port.to_string()).args(options);
        let mut process = Process::spawn(command, dir.path());

        // A connection to the port could reach another test's server.
        let log = || fs::read_to_string(dir.join("out.log")).unwrap_or_default();
        wait_until("MongoDB listens", || {
            !process.is_running() || log().contains("Waiting for connections")
        });

        if process.is_running() {
            let uri = format!("mongodb://127.0.0.1:{port}");
            return Some(Self { uri, _private: Some((process, dir)) });
        }

        let output = log() + &dir.log_tail("err.log");
        assert!(output.contains("Address already in use"), "MongoDB did not start:\n{output}");
        None
    }
}

fn succeeds(script: &str, argument: &str) -> bool {
    Command::new(script).arg(argument).status().expect("the script runs").success()
}
