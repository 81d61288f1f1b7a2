//! Checks each new connection to a server of a quorum.
//!
//! A restarted server may have forgotten its votes. A restart also ends all connections, so refusing new ones keeps the server out
//! until those votes have expired. This applies to renewals and repairs too: a repair could overwrite a vote that a rival still counts.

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
    util::mutex::Mutex,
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
    is_waiting: bool,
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

    fn admit(&self, server: usize, info: &InfoDict) -> Result<(), BackendError> {
        let refused =
            |message: String| Err(BackendError::new(BackendErrorKind::Configuration, message));
        // Valkey has its own name for the field.
        let mode = info.get::<String>("redis_mode").or_else(|| info.get("server_mode"));
        if let Some(mode @ ("cluster" | "sentinel")) = mode.as_deref() {
            return refused(format!(
                "the server runs in {mode} mode; a quorum needs independent servers without failover"
            ));
        }
        if info.get::<String>("role").is_some_and(|role| role != "master") {
            return refused(
                "the server is a replica; a quorum needs independent servers".to_owned(),
            );
        }
        let (Some(run_id), Some(uptime)) =
            (info.get::<String>("run_id"), info.get::<i64>("uptime_in_seconds"))
        else {
            return refused("`INFO` lacks `run_id` or `uptime_in_seconds`, which a quorum needs; connect without a proxy".to_owned());
        };
        let mut servers = self.servers.lock();
        servers[server].run_id = None;
        if let Some(other) = servers.iter().find(|other| other.run_id.as_ref() == Some(&run_id)) {
            return refused(format!(
                "the server is the same as {}; a quorum needs independent servers",
                other.name
            ));
        }
        // The uptime is a difference of whole seconds, so it may be up to a second too high.
        let uptime = Duration::from_secs(uptime.try_into().unwrap_or(0));
        let (wait, remaining) = (
            self.restart_wait,
            (self.restart_wait + Duration::from_secs(1)).saturating_sub(uptime),
        );
        let is_waiting = !wait.is_zero() && !remaining.is_zero();
        (servers[server].run_id, servers[server].is_waiting) = (Some(run_id), is_waiting);
        if !is_waiting {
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
    fn check<'a>(&'a self, session: &'a mut Session, rights: Rights) -> Response<'a, ()> {
        Box::pin(async move {
            // An unfenced vote reads nothing, so it would succeed.
            if !rights.reads {
                let message = "a lock cannot be released without `GET`; add the ACL rule `+get`";
                return Err(BackendError::new(BackendErrorKind::Denied, message));
            }
            let reply =
                session.connection.request(&cmd("INFO")).await.map_err(|error| match is_denied(
                    &error,
                ) {
                    true => BackendError::new(
                        BackendErrorKind::Denied,
                        "a quorum needs `INFO` to detect restarts; add the ACL rule `+info`",
                    ),
                    false => describe(error),
                })?;
            self.register.admit(
                self.server,
                &InfoDict::from_redis_value(reply).unwrap_or_else(|_| InfoDict::new("")),
            )
        })
    }
}
