use std::env;
use std::fmt::Write;
use std::fs;
use std::sync::Mutex;

use super::{RedisServer, tls};
use crate::port::free_port;
use crate::simulation::{self, Bridge};
use crate::temp_dir::TempDir;

/// The configuration file in the server's directory.
pub(super) const CONFIG: &str = "redis.conf";
/// The subdirectory in which the server persists its data.
pub(super) const DATA: &str = "data";

/// If this variable is set, each server gets a sentinel and its URLs name that sentinel, so any
/// test can run behind Sentinel.
const BEHIND_SENTINEL: &str = "REDIS_BEHIND_SENTINEL";
/// The name by which sentinels know their primary.
pub(super) const SERVICE: &str = "main";

/// Settings of a [`RedisServer`].
#[derive(Debug, Default)]
#[must_use = "nothing runs before `start`"]
pub struct RedisBuilder {
    config: String,
    password: Option<String>,
    users: Vec<(String, String)>,
    tls: bool,
    variables: Vec<(String, String)>,
    port: Option<u16>,
    /// The contents of `nodes.conf`.
    nodes: Option<String>,
    is_sentinel: bool,
    has_sentinels: bool,
}

impl RedisBuilder {
    /// Adds a line to redis.conf, such as `("maxmemory", "10mb")`. These lines come last, so they
    /// override the defaults.
    pub fn config(mut self, name: &str, value: &str) -> Self {
        let _ = writeln!(self.config, "{name} {value}");
        self
    }

    /// Sets the password of the default user.
    pub fn password(self, password: &str) -> Self {
        let mut this = self.config("requirepass", password);
        this.password = Some(password.to_owned());
        this
    }

    /// Adds an ACL user with a password and rules, such as `"~room:* +set +eval"`. The default user
    /// keeps all its permissions.
    pub fn user(self, name: &str, password: &str, rules: &str) -> Self {
        let mut this = self.config("user", &format!("{name} reset on >{password} {rules}"));
        this.users.push((name.to_owned(), password.to_owned()));
        this
    }

    /// Adds a TLS port, with a certificate for `localhost` and 127.0.0.1 that openssl generates.
    pub fn tls(mut self) -> Self {
        self.tls = true;
        self
    }

    /// Sets a variable in the server's environment.
    pub fn variable(mut self, name: &str, value: &str) -> Self {
        self.variables.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Makes the server a replica of `primary`, which must outlive it unless the test kills it on
    /// purpose.
    pub fn replica_of(mut self, primary: &RedisServer) -> Self {
        if let Some(password) = &primary.password {
            self = self.config("masterauth", password);
        }
        self.config("replicaof", &format!("127.0.0.1 {}", primary.port))
    }

    /// Makes the server a sentinel of `primary`. It fails over when `quorum` sentinels have had no
    /// reply from the primary for 1.5 s. With [`tls`](Self::tls) it reports the primary's TLS port.
    pub fn sentinel_of(mut self, primary: &RedisServer, quorum: usize) -> Self {
        self.is_sentinel = true;
        let mut port = primary.port;
        if let Some(tls_port) = primary.tls_port.filter(|_| self.tls) {
            port = tls_port;
            let authority = primary.ca_certificate().display().to_string();
            self = self.config("tls-replication", "yes").config("tls-ca-cert-file", &authority);
        }
        let monitored = format!("monitor {SERVICE} 127.0.0.1 {port} {quorum}");
        self = self
            .config("sentinel", &monitored)
            // A sentinel may send its first PING to a new primary a second after the switch. With a
            // limit of 1000 ms it would then consider that primary down, and fail over again.
            .config("sentinel", &format!("down-after-milliseconds {SERVICE} 1500"))
            .config("sentinel", &format!("failover-timeout {SERVICE} 5000"));
        match &primary.password {
            Some(password) => self.config("sentinel", &format!("auth-pass {SERVICE} {password}")),
            None => self,
        }
    }

    /// Takes the port of a server that is gone, as a new pod may take the address of an old one.
    pub fn port(mut self, port: u16) -> Self {
        self.port = Some(port);
        self
    }

    /// Starts the server as a cluster node with this `nodes.conf`.
    pub(super) fn nodes(mut self, nodes: String) -> Self {
        self.nodes = Some(nodes);
        self
    }

    /// Notes that the caller starts the sentinels, so that `REDIS_BEHIND_SENTINEL` adds none.
    pub(super) fn with_sentinels(mut self) -> Self {
        self.has_sentinels = true;
        self
    }

    /// Starts the server, and waits until it responds.
    ///
    /// # Panics
    ///
    /// When redis-server (or openssl, for TLS) is missing, or rejects a setting.
    #[must_use]
    pub fn start(self) -> RedisServer {
        let is_watched = !self.is_sentinel
            && !self.has_sentinels
            && !simulation::is_on()
            && env::var_os(BEHIND_SENTINEL).is_some();
        loop {
            let mut server = self.server_on_free_ports();
            server.launch();
            match server.wait_until_ready() {
                Ok(()) => {
                    server.sentinel = is_watched
                        .then(|| Box::new(Self::default().sentinel_of(&server, 1).start()));
                    return server;
                }
                // Another process took the port first.
                Err(log) if log.contains("Address already in use") => {}
                Err(log) => panic!("redis-server did not start:\n{log}"),
            }
        }
    }

    fn server_on_free_ports(&self) -> RedisServer {
        let dir = TempDir::new("redis");
        fs::create_dir(dir.join(DATA)).expect("the directory is writable");
        if let Some(nodes) = &self.nodes {
            fs::write(dir.join(DATA).join("nodes.conf"), nodes).expect("the directory is writable");
        }
        let port = self.port.unwrap_or_else(free_port);
        let mut config = format!(
            "bind 127.0.0.1\nport {port}\nunixsocket {socket}\ndir {data}\nsave \"\"\n",
            socket = dir.join("socket").display(),
            data = dir.join(DATA).display(),
        );
        let mut tls_port = None;
        if self.tls {
            let port = free_port();
            config += &tls::configure(dir.path(), port);
            tls_port = Some(port);
        }
        config += &self.config;
        fs::write(dir.join(CONFIG), config).expect("the directory is writable");
        RedisServer {
            process: Mutex::new(None),
            bridge: Bridge::new(port, dir.path()),
            dir,
            port,
            tls_port,
            password: self.password.clone(),
            users: self.users.clone(),
            variables: self.variables.clone(),
            is_sentinel: self.is_sentinel,
            sentinel: None,
        }
    }
}
