//! Checks each new connection to a server of a quorum.
//!
//! A restarted server may have forgotten its votes. A restart also ends all connections, so
//! refusing new ones keeps the server out until those votes have expired. This applies to renewals
//! and repairs too: a repair could overwrite a vote that a rival still counts.

use std::{sync::Arc, time::Duration};

use redis::{FromRedisValue as _, InfoDict, cmd};

use crate::{
    redis::{
        node::{
            failure::{describe, is_denied},
            server::{Admission, Session},
        },
        wire::call::Rights,
    },
    store::Response,
    types::error::{BackendError, BackendErrorKind},
    util::{clock::Instant, log, mutex::Mutex},
};

/// What the last connection to each server has found.
pub(super) struct Register {
    restart_wait: Duration,
    servers: Mutex<Vec<Registered>>,
}

#[derive(Default)]
struct Registered {
    name: String,
    /// A random ID that Redis draws at each start.
    run_id: Option<String>,
    /// When this manager first saw that ID.
    first_seen: Option<Instant>,
    /// The ID that the last connection has found, even if that server cannot be in a quorum.
    latest_run_id: Option<String>,
    /// The address has moved to a server that was running already, so its uptime says nothing.
    has_moved: bool,
    /// When the last connection ended. If the close was noticed late, a restart looks like a move,
    /// which is the safe mistake. It is [`Instant::FAR`] while a stalled connection is in use again.
    ran_until: Option<Instant>,
    round_trip: Duration,
    is_waiting: bool,
    /// It is the same server as another one, or of a kind that cannot be in a quorum.
    is_misnamed: bool,
}

impl Registered {
    fn note_run(&mut self, run_id: String, info: &InfoDict, uptime: i64, now: Instant) {
        if self.run_id.as_ref() == Some(&run_id) {
            return;
        }

        let ran_beside_the_old = self
            .ran_until
            .is_some_and(|last| now < last || uptime > (now - last).as_secs() as i64 + 1);
        self.has_moved = self.run_id.is_some() && (ran_beside_the_old || was_replica(info));

        self.run_id = Some(run_id);
        self.first_seen = Some(now);
    }

    /// How long the server still has to stay out.
    fn remaining(&self, wait: Duration, uptime: i64, now: Instant) -> Duration {
        // The uptime is a difference of whole seconds, so it may be up to a second too high.
        let wait = if wait.is_zero() { wait } else { wait + Duration::from_secs(1) };
        let since_start = wait.saturating_sub(Duration::from_secs(uptime.try_into().unwrap_or(0)));

        // This bound also holds if the server's clock is set back, which lowers its uptime.
        let since_seen = self.first_seen.map_or(wait, |seen| seen + wait - now);

        if self.has_moved { since_seen } else { since_seen.min(since_start) }
    }
}

/// From Redis 7 on, a primary that has loaded its own snapshot also has a second replication offset.
/// But it has received nothing from another server.
fn was_replica(info: &InfoDict) -> bool {
    let has_second_offset = info.get::<i64>("second_repl_offset").is_some_and(|offset| offset >= 0);
    has_second_offset && info.get::<u64>("total_net_repl_input_bytes") != Some(0)
}

impl Register {
    pub(super) fn new(names: impl Iterator<Item = String>, restart_wait: Duration) -> Arc<Self> {
        let servers = names.map(|name| Registered { name, ..Registered::default() });
        Arc::new(Self { restart_wait, servers: Mutex::new(servers.collect()) })
    }

    pub(super) fn admission(self: &Arc<Self>, server: usize) -> Box<dyn Admission> {
        Box::new(Entry { register: Arc::clone(self), server })
    }

    /// Whether the server was refused only because it has just started.
    pub(super) fn is_waiting(&self, server: usize) -> bool {
        self.servers.lock()[server].is_waiting
    }

    pub(super) fn is_misnamed(&self, server: usize) -> bool {
        self.servers.lock()[server].is_misnamed
    }

    pub(super) fn run_id(&self, server: usize) -> Option<String> {
        self.servers.lock()[server].run_id.clone()
    }

    /// Zero until the server has replied.
    pub(super) fn round_trip(&self, server: usize) -> Duration {
        self.servers.lock()[server].round_trip
    }

    /// The estimate falls at once and rises slowly, since most long round trips come from a busy
    /// machine. A faster rise would lengthen yields and pauses under load, and a slower one would
    /// lag behind a longer route.
    pub(super) fn note_reply(&self, server: usize, sent_at: Instant) {
        let now = Instant::now();
        let server = &mut self.servers.lock()[server];

        let last = server.round_trip;
        let sample = now - sent_at;
        server.round_trip = if last.is_zero() { sample } else { sample.min(last + last / 64) };
    }

    fn admit(&self, server: usize, info: &InfoDict) -> Result<(), BackendError> {
        let refused = |message: &str| Err(BackendError::configuration(message));

        let mut servers = self.servers.lock();
        servers[server].is_waiting = false;
        servers[server].is_misnamed = false;
        servers[server].latest_run_id = info.get("run_id");

        // Valkey has its own name for the field.
        let mode = info.get::<String>("redis_mode").or_else(|| info.get("server_mode"));
        if let Some(mode @ ("cluster" | "sentinel")) = mode.as_deref() {
            servers[server].is_misnamed = true;
            return refused(&format!(
                "the server runs in {mode} mode; a quorum needs independent servers without failover"
            ));
        }

        if info.get::<String>("role").is_some_and(|role| role != "master") {
            return refused("the server is a replica; a quorum needs independent servers");
        }

        let run_id = info.get::<String>("run_id");
        let uptime = info.get::<i64>("uptime_in_seconds");
        let (Some(run_id), Some(uptime)) = (run_id, uptime) else {
            return refused(
                "`INFO` lacks `run_id` or `uptime_in_seconds`, which a quorum needs; connect without a proxy",
            );
        };

        let is_same = |(number, other): &(usize, &Registered)| {
            *number != server && other.run_id.as_ref() == Some(&run_id)
        };
        if let Some((_, other)) = servers.iter().enumerate().find(is_same) {
            let message = format!(
                "the server is the same as {}; a quorum needs independent servers",
                other.name
            );
            servers[server].is_misnamed = true;
            // Otherwise two servers that have swapped their addresses would keep each other out.
            if let Some(old_id) = &mut servers[server].run_id {
                old_id.clear();
            }
            return refused(&message);
        }

        let now = Instant::now();
        let server = &mut servers[server];
        server.note_run(run_id, info, uptime, now);

        let wait = self.restart_wait;
        let remaining = server.remaining(wait, uptime, now);
        server.is_waiting = !remaining.is_zero();
        if !server.is_waiting {
            return Ok(());
        }

        let seconds = remaining.as_millis().div_ceil(1000);
        let message = format!(
            "the server has just started, and grants no lock for another {seconds}s, until any lease that it may have \
             forgotten has expired (`restart_wait` is {wait:?})"
        );
        Err(BackendError::new(BackendErrorKind::Unavailable, message))
    }
}

struct Entry {
    register: Arc<Register>,
    server: usize,
}

impl Admission for Entry {
    fn closed(&self) {
        self.register.servers.lock()[self.server].ran_until = Some(Instant::now());
    }

    fn resumed(&self) {
        self.register.servers.lock()[self.server].ran_until = Some(Instant::FAR);
    }

    fn has_replaced(&self, run_id: &str) -> bool {
        self.register.servers.lock()[self.server].latest_run_id.as_deref() != Some(run_id)
    }

    fn check<'a>(&'a self, session: &'a mut Session, rights: Rights) -> Response<'a, ()> {
        Box::pin(async move {
            // An unfenced vote reads nothing, so it would succeed.
            if !rights.reads {
                let message = "a lock cannot be released without `GET`; add the ACL rule `+get`";
                return Err(BackendError::new(BackendErrorKind::Denied, message));
            }

            let sent_at = Instant::now();
            let reply = session.connection.request(&cmd("INFO")).await.map_err(|error| {
                if is_denied(&error) {
                    let message =
                        "a quorum needs `INFO` to detect restarts; add the ACL rule `+info`";
                    BackendError::new(BackendErrorKind::Denied, message)
                } else {
                    describe(error)
                }
            })?;
            let info = InfoDict::from_redis_value(reply).unwrap_or_else(|_| InfoDict::new(""));

            self.register.admit(self.server, &info)?;
            self.register.note_reply(self.server, sent_at);
            session.run_id = info.get("run_id");

            let limit = info.get::<u64>("maxmemory").filter(|limit| *limit > 0);
            if limit.is_some() && info.get("used_memory") > limit {
                let server = self.register.servers.lock()[self.server].name.clone();
                log::warn!(server, "a server of the quorum is out of memory");
            }

            Ok(())
        })
    }
}
