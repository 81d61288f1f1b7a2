use super::builder::SERVICE;
use super::{RedisBuilder, RedisServer, Reply};
use crate::wait::wait_until;

const REPLICAS: usize = 2;
const SENTINELS: usize = 3;

/// A primary with two replicas, and three sentinels that fail over.
#[derive(Debug)]
pub struct ReplicatedRedis {
    servers: Vec<RedisServer>,
    sentinels: Vec<RedisServer>,
}

impl ReplicatedRedis {
    /// Starts servers with default settings. A failover is possible when this returns.
    ///
    /// # Panics
    ///
    /// As [`RedisServer::start`].
    #[must_use]
    pub fn start() -> Self {
        Self::with(RedisServer::builder)
    }

    /// Starts servers with the settings from `builder`.
    ///
    /// # Panics
    /// As [`RedisServer::start`].
    #[must_use]
    pub fn with(builder: impl Fn() -> RedisBuilder) -> Self {
        let quick = || builder().with_sentinels().config("repl-diskless-sync-delay", "0");
        let mut servers = vec![quick().start()];
        for _ in 0..REPLICAS {
            servers.push(quick().replica_of(&servers[0]).start());
        }
        let sentinel =
            || RedisServer::builder().sentinel_of(&servers[0], SENTINELS / 2 + 1).start();
        let this = Self { sentinels: (0..SENTINELS).map(|_| sentinel()).collect(), servers };
        this.wait_until_whole();
        this
    }

    /// The URL that names all sentinels.
    #[must_use]
    pub fn url(&self) -> String {
        let [first, others @ ..] = &self.sentinels[..] else { unreachable!("there are three") };
        let server = &self.servers[0];
        let nodes: String =
            others.iter().map(|other| format!("&node=127.0.0.1:{}", other.port())).collect();
        first.sentinel_url(&server.url_through(server.port())) + &nodes
    }

    /// The primary according to most sentinels.
    #[must_use]
    pub fn primary(&self) -> &RedisServer {
        let named: Vec<_> = self.sentinels.iter().map(|sentinel| self.named_by(sentinel)).collect();
        let votes =
            |server: &RedisServer| named.iter().filter(|port| **port == server.port()).count();
        self.servers.iter().max_by_key(|server| votes(server)).expect("there are servers")
    }

    /// All servers, beginning with the initial primary.
    #[must_use]
    pub fn servers(&self) -> &[RedisServer] {
        &self.servers
    }

    /// The sentinels.
    #[must_use]
    pub fn sentinels(&self) -> &[RedisServer] {
        &self.sentinels
    }

    /// Promotes a replica by command, while all servers are healthy.
    ///
    /// # Panics
    ///
    /// When the failover does not happen.
    pub fn fail_over(&self) {
        let before = self.primary().port();
        // The sentinel refuses while the previous failover is in progress, or while no replica is
        // eligible.
        wait_until("a failover begins", || {
            self.sentinels[0].command(&["SENTINEL", "FAILOVER", SERVICE]).is_ok()
        });
        self.wait_until_moved(before);
    }

    /// Waits until no sentinel reports the server at this port as the primary.
    ///
    /// # Panics
    /// When that does not happen within a minute.
    pub fn wait_until_moved(&self, port: u16) {
        wait_until("the sentinels name another primary", || {
            self.sentinels.iter().all(|sentinel| self.named_by(sentinel) != port)
        });
    }

    /// Waits until all sentinels know each other, the primary and its replicas.
    ///
    /// # Panics
    /// When that does not happen within a minute.
    pub fn wait_until_whole(&self) {
        wait_until("the sentinels know each other and the replicas", || {
            self.sentinels.iter().all(|sentinel| {
                let reply = sentinel.cli(&["SENTINEL", "MASTER", SERVICE]);
                let lines: Vec<_> = reply.lines().collect();
                let field = |name: &str| {
                    lines.chunks(2).find(|field| field[0] == name).and_then(|field| field.get(1))
                };
                field("flags") == Some(&"master")
                    && field("num-slaves") == Some(&&*REPLICAS.to_string())
                    && field("num-other-sentinels") == Some(&&*(SENTINELS - 1).to_string())
            }) && {
                let info = self.primary().try_command(&["INFO", "replication"]);
                let online = |info: Reply| info.to_string().matches("state=online").count();
                info.is_ok_and(|info| info.is_ok_and(|info| online(info) == REPLICAS))
            }
        });
    }

    fn named_by(&self, sentinel: &RedisServer) -> u16 {
        let named = sentinel.cli(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", SERVICE]);
        named.lines().last().and_then(|port| port.parse().ok()).expect("a port")
    }
}
