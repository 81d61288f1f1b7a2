mod builder;
mod cluster;
mod patterns;
mod replicated;
mod session;
mod tls;

use std::env;
use std::fs;
use std::io::{ErrorKind, Write};
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub use self::builder::RedisBuilder;
pub use self::cluster::{Cluster, Migration};
pub use self::patterns::PatternSubscriber;
pub use self::replicated::ReplicatedRedis;
pub use self::session::{Reply, Session};
use crate::process::{Process, freeze};
use crate::simulation::Bridge;
use crate::temp_dir::TempDir;
use crate::wait::wait_until;

/// The variable that names another server program, such as valkey-server. `scripts/test-servers.sh`
/// sets it.
const PROGRAM: &str = "REDIS_SERVER";

/// Whether the data survives [`RedisServer::restart`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Data {
    /// A running server saves its data first. A server that is down loads what its last process
    /// left on disk.
    Keep,
    /// The server comes back empty, as one without persistence does.
    Lose,
}

/// A private redis-server on a free port of 127.0.0.1, without persistence unless configured. The
/// variable `REDIS_SERVER` can select another program, such as valkey-server.
///
/// All methods take `&self`, so that a test may kill a server that others are talking to.
#[derive(Debug)]
pub struct RedisServer {
    // Declared before `dir`, so that the process is killed before its directory is removed.
    process: Mutex<Option<Process>>,
    dir: TempDir,
    port: u16,
    tls_port: Option<u16>,
    password: Option<String>,
    users: Vec<(String, String)>,
    variables: Vec<(String, String)>,
    is_sentinel: bool,
    /// The server's own sentinel, if the tests run behind sentinels.
    sentinel: Option<Box<RedisServer>>,
    /// Present if the server was started in a simulation.
    bridge: Option<Arc<Bridge>>,
}

impl RedisServer {
    /// Starts a server with default settings, and waits until it responds.
    ///
    /// # Panics
    ///
    /// When redis-server is missing or does not start.
    #[must_use]
    pub fn start() -> Self {
        Self::builder().start()
    }

    /// Returns a builder for a server with custom settings.
    pub fn builder() -> RedisBuilder {
        RedisBuilder::default()
    }

    /// The TCP port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The `redis://` URL, with the password if there is one. If the variable
    /// `REDIS_BEHIND_SENTINEL` is set, this URL and those of ACL users are `redis-sentinel://`
    /// URLs.
    #[must_use]
    pub fn url(&self) -> String {
        let url = self.url_through(self.port);
        match &self.sentinel {
            Some(sentinel) => sentinel.sentinel_url(&url),
            None => url,
        }
    }

    /// The Sentinel URL of a service. `self` is one of its sentinels, and `server` is the URL of
    /// one of its servers.
    #[must_use]
    pub fn sentinel_url(&self, server: &str) -> String {
        let scheme = server.replacen("://", "-sentinel://", 1);
        let (start, _) = scheme.rsplit_once(':').expect("a port");
        format!("{start}:{}/?sentinelServiceName={}", self.port, builder::SERVICE)
    }

    /// [`url`](Self::url) with another port, such as that of a [`Proxy`](crate::Proxy) in front of
    /// the server.
    #[must_use]
    pub fn url_through(&self, port: u16) -> String {
        let password = self.password.as_ref().map_or(String::new(), |text| format!(":{text}@"));
        format!("redis://{password}127.0.0.1:{port}/")
    }

    /// The `redis://` URL for a user that was added with [`RedisBuilder::user`].
    ///
    /// # Panics
    /// When there is no such user.
    #[must_use]
    pub fn url_of_user(&self, name: &str) -> String {
        let (_, password) = self
            .users
            .iter()
            .find(|(user, _)| user == name)
            .unwrap_or_else(|| panic!("no user {name:?} was configured"));
        let url = format!("redis://{name}:{password}@127.0.0.1:{}/", self.port);
        match &self.sentinel {
            Some(sentinel) => sentinel.sentinel_url(&url),
            None => url,
        }
    }

    /// The `redis+unix://` URL. Every server also listens on a Unix socket.
    #[must_use]
    pub fn unix_url(&self) -> String {
        let password = self.password.as_ref().map_or(String::new(), |text| format!("?pass={text}"));
        format!("redis+unix://{}{password}", self.dir.join("socket").display())
    }

    /// The `rediss://` URL. A client must trust [`ca_certificate`](Self::ca_certificate).
    ///
    /// # Panics
    /// When the server was built without [`tls`](RedisBuilder::tls).
    #[must_use]
    pub fn tls_url(&self) -> String {
        let port = self.tls_port.expect("the server was built with tls()");
        self.url_through(port).replace("redis://", "rediss://")
    }

    /// The PEM file of the CA that signed the server's certificate. Each server has its own CA.
    #[must_use]
    pub fn ca_certificate(&self) -> PathBuf {
        self.dir.join(tls::CA_CERTIFICATE)
    }

    /// Kills the server with SIGKILL. Does nothing if it is already down.
    pub fn kill(&self) {
        *self.process() = None;

        if let Some(bridge) = &self.bridge {
            bridge.detach();
        }
    }

    /// Freezes the server with SIGSTOP, and waits until it is frozen. Connections stay open and the
    /// kernel still accepts new ones, but no request gets a reply.
    ///
    /// # Panics
    ///
    /// When the server is down.
    pub fn stop(&self) {
        if let Some(bridge) = &self.bridge {
            return bridge.set_frozen(true);
        }

        let process = self.process();
        let process = process.as_ref().expect("the server is running");
        freeze(process.id());
    }

    /// Whether the server is neither down nor frozen.
    #[must_use]
    pub fn is_running(&self) -> bool {
        if self.bridge.as_ref().is_some_and(|bridge| bridge.is_frozen()) {
            return false;
        }

        let stat = self
            .process()
            .as_ref()
            .map(|process| fs::read_to_string(format!("/proc/{}/stat", process.id())));
        stat.is_some_and(|stat| !stat.is_ok_and(|text| text.contains(") T ")))
    }

    /// Resumes a frozen server.
    ///
    /// # Panics
    ///
    /// When the server is down.
    pub fn cont(&self) {
        if let Some(bridge) = &self.bridge {
            return bridge.set_frozen(false);
        }

        self.process().as_ref().expect("the server is running").signal("CONT");
    }

    /// Kills the server if it runs, restarts it on the same port, and waits until it responds.
    ///
    /// # Panics
    ///
    /// When the server does not start, or does not reply to the `SAVE` of [`Data::Keep`].
    pub fn restart(&self, data: Data) {
        self.relaunch(data);
        self.wait_until_ready()
            .unwrap_or_else(|log| panic!("redis-server did not restart:\n{log}"));
    }

    /// As [`restart`](Self::restart) with [`Data::Keep`], but the server is still loading its data
    /// when this returns. It replies `LOADING` until [`finish_loading`](Self::finish_loading).
    ///
    /// # Panics
    ///
    /// As [`restart`](Self::restart).
    pub fn restart_loading(&self) {
        // A loading server serves its clients each time it has read this many bytes, which here is
        // after each key. In Redis 6.2 the interval is fixed at 2 MiB, so the values are larger and
        // loading ends after 10 s.
        let interval = "loading-process-events-interval-bytes";
        let is_configurable = self.cli(&["CONFIG", "GET", interval]).starts_with(interval);
        let (keys, length) = if is_configurable { ("1000", 1100) } else { ("100", 2_100_000) };
        let fill = "for i = 1, ARGV[2] do redis.call('SET', 'filler:' .. i, ARGV[1]) end";
        self.cli(&["EVAL", fill, "0", &"x".repeat(length), keys]);
        self.cli(&["CONFIG", "SET", "rdbcompression", "no"]);
        self.cli(&["SAVE"]);
        self.kill();
        self.append_config("key-load-delay 100000\n");
        if is_configurable {
            self.append_config(&format!("{interval} 1024\n"));
        }
        self.relaunch(Data::Keep);
        wait_until(
            "redis-server is loading",
            || matches!(self.try_command(&["PING"]), Ok(Err(error)) if error.starts_with("LOADING")),
        );
    }

    /// Lets the server finish loading after [`restart_loading`](Self::restart_loading).
    ///
    /// # Panics
    ///
    /// When the server does not become ready.
    pub fn finish_loading(&self) {
        self.append_config("key-load-delay 0\n");
        // Redis 6.2 rejects this command, so there we wait until loading ends by itself.
        let _ = self.command(&["CONFIG", "SET", "key-load-delay", "0"]);
        self.wait_until_ready().unwrap_or_else(|log| panic!("redis-server did not load:\n{log}"));
    }

    /// Runs a command as the default user, and returns its reply as text.
    ///
    /// ```no_run
    /// let redis = test_support::RedisServer::start();
    /// assert_eq!(redis.cli(&["SET", "x", "1"]), "OK");
    /// assert_eq!(redis.cli(&["PTTL", "x"]), "-1");
    /// assert_eq!(redis.cli(&["GET", "y"]), "(nil)");
    /// ```
    ///
    /// # Panics
    /// When the server does not reply, or replies with an error.
    #[track_caller]
    pub fn cli(&self, command: &[&str]) -> String {
        match self.command(command) {
            Ok(reply) => reply.to_string(),
            Err(error) => panic!("{command:?} failed: {error}"),
        }
    }

    /// As [`cli`](Self::cli), but returns a typed reply, and the server's error as `Err`.
    ///
    /// # Errors
    ///
    /// The server's error text.
    ///
    /// # Panics
    ///
    /// When the server does not reply.
    #[track_caller]
    pub fn command(&self, command: &[&str]) -> Result<Reply, String> {
        self.try_command(command)
            .unwrap_or_else(|error| panic!("{command:?} got no reply: {error}"))
    }

    /// As [`command`](Self::command), for a server that may be down or close connections, as it
    /// does when it becomes a replica.
    ///
    /// # Errors
    ///
    /// The outer error means that there was no reply. The inner one is the server's error text.
    pub fn try_command(&self, command: &[&str]) -> std::io::Result<Result<Reply, String>> {
        let request = || self.session().command(command);
        match &self.bridge {
            Some(bridge) => bridge.in_step(request),
            None => request(),
        }
    }

    /// Returns a persistent connection as the default user.
    #[must_use]
    pub fn session(&self) -> Session {
        Session::new(self.port, self.password.clone())
    }

    /// How often the server has executed a command since its start or `CONFIG RESETSTAT`, by its
    /// own statistics. Calls from scripts count.
    ///
    /// # Panics
    ///
    /// When the server does not reply.
    #[track_caller]
    pub fn calls(&self, command: &str) -> u64 {
        let prefix = format!("cmdstat_{}:calls=", command.to_lowercase());
        let stats = self.cli(&["INFO", "commandstats"]);
        let calls = stats.lines().find_map(|line| line.strip_prefix(&prefix)?.split(',').next());
        calls.map_or(0, |text| text.parse().expect("calls is a number"))
    }

    /// Waits until this replica has applied all that `primary` has written so far. Replication is
    /// asynchronous, so a failover before that may lose a lock or bring back a released one.
    ///
    /// # Panics
    ///
    /// When that does not happen within a minute.
    pub fn wait_until_caught_up(&self, primary: &Self) {
        let written = primary.replication_offset();

        wait_until("the replica has caught up", || self.replication_offset() >= written);
    }

    fn replication_offset(&self) -> u64 {
        let info = self.cli(&["INFO", "replication"]);
        let offset = info.lines().find_map(|line| line.strip_prefix("master_repl_offset:"));

        offset.and_then(|text| text.trim().parse().ok()).expect("the offset is a number")
    }

    fn process(&self) -> MutexGuard<'_, Option<Process>> {
        self.process.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn append_config(&self, lines: &str) {
        fs::OpenOptions::new()
            .append(true)
            .open(self.dir.join(builder::CONFIG))
            .and_then(|mut file| file.write_all(lines.as_bytes()))
            .expect("the configuration is writable");
    }

    fn launch(&self) {
        let program = env::var_os(PROGRAM).unwrap_or_else(|| "redis-server".into());
        let mut command = Command::new(&program);
        let variables = self.variables.iter().map(|(name, value)| (name, value));
        command.arg(self.dir.join(builder::CONFIG)).envs(variables);
        if self.is_sentinel {
            command.arg("--sentinel");
        }
        if let Some(bridge) = &self.bridge {
            bridge.prepare(&mut command);
        }

        let process = Process::try_spawn(command, self.dir.path()).unwrap_or_else(|error| {
            panic!(
                "cannot run {}: {error}; install Redis with scripts/set-up.sh, or set {PROGRAM} to the server's path",
                program.display()
            )
        });
        *self.process() = Some(process);
    }

    fn relaunch(&self, data: Data) {
        if data == Data::Keep && self.process().is_some() {
            self.cli(&["SAVE"]);
        }
        self.kill();
        if data == Data::Lose {
            let directory = self.dir.join(builder::DATA);
            // A background save may outlive the server, and add a file during the removal.
            wait_until("the data is removed", || match fs::remove_dir_all(&directory) {
                Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => false,
                result => result.map(|()| true).expect("the data can be removed"),
            });
            fs::create_dir(&directory).expect("the directory is writable");
        }
        self.launch();
    }

    /// Waits until our server process responds. Returns its log as the error if it exits instead.
    fn wait_until_ready(&self) -> Result<(), String> {
        let mut ended = false;
        wait_until("redis-server responds", || {
            let running = self.process().as_mut().and_then(|process| {
                let id = process.id();
                process.is_running().then_some(id)
            });
            ended = running.is_none();
            running.is_none_or(|id| self.responds(id))
        });
        let output = || ["out.log", "err.log"].map(|name| self.dir.log_tail(name)).join("\n");
        if ended {
            return Err(output());
        }

        if let Some(bridge) = &self.bridge {
            bridge.attach(&self.cli(&["TIME"]));
        }
        Ok(())
    }

    /// Whether the port is served by the process `pid`, and not by another process that took the
    /// port first.
    fn responds(&self, pid: u32) -> bool {
        let Ok(Ok(Reply::Text(info))) = self.try_command(&["INFO", "server"]) else { return false };
        info.lines().any(|line| line == format!("process_id:{pid}"))
            && matches!(self.try_command(&["PING"]), Ok(Ok(_)))
    }
}
