//! Redis: one server, and a proxy for each process.

use std::{
    collections::HashSet,
    fs,
    path::{Path, PathBuf},
    thread::{self, sleep},
    time::{Duration, Instant},
};

use test_support::{Data, Proxy, RedisServer, Reply, Session};

use super::{Backend, StoreEntry, builder, connect, network, records};
use crate::{
    clock,
    history::Loss,
    jumping_clock::JumpingClock,
    schedule::{Fault, Kind, Planned, Right},
};

pub(super) const ENTRY: StoreEntry = StoreEntry {
    name: "redis",
    kinds: &[
        Kind::Kill,
        Kind::Stop,
        Kind::Block,
        Kind::Spin,
        Kind::Restart,
        Kind::RestartEmpty,
        Kind::Promote,
        Kind::FlushScripts,
        Kind::KillClients,
        Kind::Pause,
        Kind::BusyScript,
        Kind::FullMemory,
        Kind::FailedSave,
        Kind::MaxClients,
        Kind::Rights,
        Kind::ServerClock,
        Kind::ProcessClock,
        Kind::Cut,
        Kind::Refuse,
        // Listed twice to be drawn twice as often: a delay must coincide with a lease that is not
        // renewed.
        Kind::Delay,
        Kind::Delay,
        Kind::Hold,
        Kind::Mute,
        Kind::LoseReplies,
    ],
    in_process: false,
    has_foreigners: true,
    managers: |assignment| connect(builder(assignment), assignment),
    start: |processes, setup| Box::new(Redis::start(processes, setup)),
};

/// How long the lab retries one of its own commands.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How far a lagging replica is behind.
const LAG: Duration = Duration::from_millis(200);

struct Redis {
    // Declared before the clock, so that the server is killed before the clock that it reads is
    // dropped.
    server: RedisServer,
    session: Session,
    proxies: Vec<Proxy>,
    clock: Option<JumpingClock>,
    /// When the last replica was promoted.
    promoted: u64,
    /// The server's initial `maxclients`, which depends on the limit on open files.
    max_clients: String,
}

fn start_server(clock: Option<&JumpingClock>) -> RedisServer {
    // The server persists each write before it replies, so a kill loses no acknowledged write.
    let mut server = RedisServer::builder()
        .user("worker", "secret", "+@all ~* &*")
        .config("appendonly", "yes")
        .config("appendfsync", "no")
        // Otherwise restarts would get slower as the run goes on.
        .config("auto-aof-rewrite-min-size", "1mb")
        .config("repl-diskless-sync-delay", "0")
        .config("lua-time-limit", "50");

    for (name, value) in clock.iter().flat_map(|clock| clock.variables()) {
        server = server.variable(&name, &value);
    }
    server.start()
}

/// Returns false if the replica has no link to its primary within the timeout.
fn wait_until_replicating(session: &mut Session) -> bool {
    let until = Instant::now() + TIMEOUT;
    loop {
        let info = session.command(&["INFO", "replication"]);
        if matches!(&info, Ok(Ok(Reply::Text(text))) if text.contains("master_link_status:up")) {
            return true;
        }

        if Instant::now() > until {
            return false;
        }
        sleep(Duration::from_millis(10));
    }
}

impl Redis {
    fn start(processes: u16, setup: crate::wire::Setup) -> Self {
        let clock = JumpingClock::new();
        let server = start_server(clock.as_ref());
        let proxies = (0..processes).map(|_| network::proxy(server.port(), setup)).collect();

        let setting = server.cli(&["CONFIG", "GET", "maxclients"]);
        let max_clients = setting.lines().last().expect("it has a value").to_owned();

        Self { session: server.session(), server, proxies, clock, promoted: 0, max_clients }
    }

    /// Runs one of the lab's own commands. A command that the server rejects is skipped.
    fn control(&mut self, parts: &[&str]) -> Option<Reply> {
        self.send(parts)?.ok()
    }

    /// Runs a command that ends a fault. A rejection stops the lab, since the checks would blame the
    /// library for the fault that remains.
    fn restore(&mut self, parts: &[&str]) {
        if let Some(Err(error)) = self.send(parts) {
            panic!("the lab cannot end a fault, since Redis rejects {parts:?}: {error}");
        }
    }

    /// Retries a command while the server is busy. Returns `None` after the timeout.
    fn send(&mut self, parts: &[&str]) -> Option<Result<Reply, String>> {
        let until = Instant::now() + TIMEOUT;
        while Instant::now() < until {
            match self.session.command(parts) {
                Ok(Ok(reply)) => return Some(Ok(reply)),
                Ok(Err(error)) if !error.starts_with("BUSY ") && !error.starts_with("LOADING") => {
                    return Some(Err(error));
                }
                Ok(Err(_)) | Err(_) => sleep(Duration::from_millis(20)),
            }
        }
        None
    }

    fn proxy(&self, process: u16) -> &Proxy {
        &self.proxies[usize::from(process)]
    }

    fn restart(&mut self, data: Data) -> (u64, u64) {
        let from = clock::now();
        self.server.kill();
        self.server.restart(data);
        self.session = self.server.session();
        (from, clock::now())
    }

    /// Replaces the server with a replica that has missed the latest writes.
    fn promote(&mut self) -> Option<Loss> {
        let replica = start_server(self.clock.as_ref());
        let port = self.server.port().to_string();
        let mut session = replica.session();
        let _ = session.command(&["REPLICAOF", "127.0.0.1", &port]);
        if !wait_until_replicating(&mut session) {
            return None;
        }

        let from = clock::now();
        replica.stop();
        sleep(LAG);
        self.server.kill();
        replica.cont();

        let until = Instant::now() + TIMEOUT;
        while !matches!(session.command(&["REPLICAOF", "NO", "ONE"]), Ok(Ok(_))) {
            assert!(Instant::now() < until, "the replica was not promoted");
            sleep(Duration::from_millis(10));
        }

        self.server = replica;
        self.session = session;
        for proxy in &self.proxies {
            proxy.lead_to(self.server.port());
            proxy.cut();
        }

        self.promoted = clock::now();
        Some(Loss { from, until: self.promoted })
    }

    /// The path of a directory that blocks the server's save file.
    fn obstacle(&mut self) -> Option<PathBuf> {
        let reply = self.control(&["CONFIG", "GET", "dir"])?.to_string();
        Some(Path::new(reply.lines().last()?).join("dump.rdb"))
    }

    fn jump(&mut self, millis: i64) -> Option<Loss> {
        let from = clock::now();
        let ahead = self.clock.as_mut()?.set(millis) > 0;
        // Leases expire early only if the clock jumps forward.
        ahead.then(|| Loss { from, until: clock::now() })
    }

    fn run_busy_script(&self, time: Duration) {
        let mut session = self.server.session();
        let mut killer = self.server.session();

        thread::spawn(move || {
            // The script ends by itself in case it cannot be killed. Its limit is CPU time, which
            // takes far longer on a busy machine.
            let spin = "local from = os.clock() while os.clock() - from < 1 do end";
            let _ = session.command(&["EVAL", spin, "0"]);
        });

        // Connect now: a busy or full server may accept no new connection.
        let _ = killer.command(&["PING"]);
        thread::spawn(move || {
            sleep(time);
            for _ in 0..50 {
                sleep(Duration::from_millis(10));
                if killer.command(&["SCRIPT", "KILL"]).is_ok() {
                    break;
                }
            }
        });
    }
}

impl Backend for Redis {
    fn url(&self, process: u16, foreign: bool) -> Option<String> {
        let user = if foreign { "" } else { "worker:secret@" };
        Some(format!("redis://{user}127.0.0.1:{}/", self.proxy(process).port()))
    }

    fn begin(&mut self, planned: &Planned) -> Option<Loss> {
        let lasts = planned.lasts.to_string();

        match planned.fault {
            Fault::Restart => {
                self.restart(Data::Keep);
            }
            Fault::RestartEmpty => {
                let (from, until) = self.restart(Data::Lose);
                return Some(Loss { from, until });
            }
            Fault::Promote => return self.promote(),
            Fault::FlushScripts => drop(self.control(&["SCRIPT", "FLUSH"])),
            Fault::KillClients => {
                self.control(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]);
                self.control(&["CLIENT", "KILL", "TYPE", "pubsub"]);
            }
            Fault::Pause { writes_only } => {
                let mode = if writes_only { "WRITE" } else { "ALL" };
                self.control(&["CLIENT", "PAUSE", &lasts, mode]);
            }
            Fault::BusyScript => self.run_busy_script(Duration::from_millis(planned.lasts)),
            Fault::FullMemory => drop(self.control(&["CONFIG", "SET", "maxmemory", "1"])),
            Fault::FailedSave => {
                let obstacle = self.obstacle()?;
                // The directory may exist already.
                let _ = fs::create_dir(obstacle);

                self.control(&["CONFIG", "SET", "save", "3600 1"]);
                self.control(&["BGSAVE"]);
            }
            Fault::MaxClients => {
                self.control(&["CONFIG", "SET", "maxclients", "1"]);
                self.control(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]);
            }
            Fault::Rights { taken } => {
                let rule: &[&str] = match taken {
                    Right::Publish => &["-publish"],
                    Right::Lists => &["-zadd", "-zrange", "-zrem"],
                    Right::Scripts => &["-evalsha", "-eval"],
                    Right::Deletion => &["-del"],
                    Right::All => &["-@all", "resetkeys", "resetchannels"],
                };
                self.control(&[&["ACL", "SETUSER", "worker"], rule].concat());
            }
            Fault::ServerClock { millis } => return self.jump(millis),
            fault => {
                let process = network::process(fault)?;
                network::begin(self.proxy(process), fault);
            }
        }
        None
    }

    fn end(&mut self, fault: Fault) -> Option<Loss> {
        match fault {
            Fault::FullMemory => self.restore(&["CONFIG", "SET", "maxmemory", "0"]),
            Fault::FailedSave => {
                if let Some(obstacle) = self.obstacle() {
                    let _ = fs::remove_dir(obstacle);
                }
                self.restore(&["CONFIG", "SET", "save", ""]);
            }
            Fault::MaxClients => {
                let max_clients = self.max_clients.clone();
                self.restore(&["CONFIG", "SET", "maxclients", &max_clients]);
            }
            Fault::Rights { .. } => {
                self.restore(&["ACL", "SETUSER", "worker", "+@all", "~*", "&*"]);
            }
            Fault::ServerClock { .. } => return self.jump(0),
            fault => {
                let process = network::process(fault)?;
                network::end(self.proxy(process), fault);
            }
        }
        None
    }

    fn heal(&mut self) -> Option<Loss> {
        for proxy in &self.proxies {
            proxy.pass();
        }

        for fault in [
            Fault::FullMemory,
            Fault::FailedSave,
            Fault::MaxClients,
            Fault::Rights { taken: Right::All },
        ] {
            self.end(fault);
        }
        self.jump(0)
    }

    fn left(&mut self, dead: &HashSet<u32>) -> Vec<String> {
        let promoted = self.promoted;
        records::left(&mut |parts| self.control(parts), promoted, dead)
    }
}
