//! The probe: the requests with which a new connection finds out what its server allows.

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use redis::{Cmd, RedisError, RedisResult, Value, cmd};
use tokio::time::timeout;

use super::Capabilities;
use crate::{
    redis::node::{
        connection::Connection,
        failure::{self, describe, is_over},
    },
    types::error::BackendErrorKind,
};

/// The key that the probe and a ping name if the server refuses scripts without keys. It is never
/// written.
pub(in crate::redis::node) const PROBE_KEY: &str = "cache-lock:probe";

/// Changes nothing. Returns why TIME, PUBSUB NUMSUB and GET are refused, or an empty string for
/// each. The last value is the text of `INFO memory`, unless that is refused too.
const PROBE: &str = "local time, count = redis.pcall('TIME'), redis.pcall('PUBSUB', 'NUMSUB', ARGV[1]) \
                     local get = redis.pcall('GET', KEYS[1] or ARGV[1]) \
                     local _, info = pcall(redis.pcall, 'INFO', 'memory') \
                     if type(info) ~= 'string' then info = '' end \
                     return {time.err or '', count.err or '', type(get) == 'table' and get.err or '', info}";

/// How long the probe waits for a shard behind a proxy. With more, a silent shard keeps a new
/// manager from the other shards for longer. With less, the eviction policy of a distant shard goes
/// unreported.
const SHARD_TIMEOUT: Duration = Duration::from_millis(200);

impl Capabilities {
    /// Finds out what scripts may do, and whether the server is a cluster. Returns the server's
    /// refusal to publish on `channel`, if any.
    ///
    /// The script names no key at first, since an ACL may forbid any key and a node may not have
    /// its slot. A server that requires one costs a second round trip.
    pub(in crate::redis::node) async fn probe(
        &self,
        connection: &mut Connection,
        channel: &str,
        server: &str,
    ) -> Result<Option<RedisError>, RedisError> {
        connection.send(cmd("PUBLISH").arg(channel).arg("open"));
        // The script may have ended the last connection, so this one goes without it.
        if self.closed_at_probe.swap(false, Relaxed) {
            return failure::refusal(connection.reply().await);
        }

        connection.send(&probe_script(&[], channel));
        // Under RESP3 the handshake has shown the mode, and a plain HELLO would switch Dragonfly to
        // RESP2.
        let says_hello = self.sharding.speaks_resp2() && !self.sharding.has_refused_hello();
        if says_hello {
            connection.send(&cmd("HELLO"));
        }

        let refusal = self.probe_reply(connection).await?.err();
        let mut probed = self.probe_reply(connection).await?;
        if says_hello && let Ok(hello) = self.probe_reply(connection).await? {
            self.note_hello(&hello);
        }

        let needs_key = probed.as_ref().is_err_and(may_want_key);
        self.needs_key.store(needs_key, Relaxed);
        if needs_key {
            connection.send(&probe_script(&[PROBE_KEY], channel));
            probed = self.probe_reply(connection).await?;
        }

        let mut has_policy = false;
        match probed {
            Ok(Value::Array(values)) => {
                self.note_rights(&values, server);
                has_policy = self.note_policy_of_script(&values, server);
            }
            Err(error) if failure::is_denied(&error) => self.is_restricted.store(true, Relaxed),
            // Another error, such as BUSY, says nothing about rights.
            _ => {}
        }

        // Some managed servers refuse `INFO` only in a script, and a loading server runs no script. A
        // proxy that closes the connection at `HELLO` would do so at `INFO` too.
        if !has_policy && !self.closes_at_hello.load(Relaxed) {
            connection.send(cmd("INFO").arg("memory"));
            match self.probe_reply(connection).await? {
                Ok(info) => drop(self.note_policy(&info, server)),
                Err(error) if error.code() == Some("NOPERM") => self.note_unreadable_policy(),
                // The server is busy, or has no such command.
                Err(_) => {}
            }
        }

        Ok(refusal)
    }

    fn note_policy_of_script(&self, values: &[Value], server: &str) -> bool {
        values.last().is_some_and(|info| self.note_policy(info, server))
    }

    /// The next reply, which may be a refusal. Fails if the connection has ended, and remembers
    /// that for the next one.
    async fn probe_reply(&self, connection: &mut Connection) -> RedisResult<RedisResult<Value>> {
        match connection.reply().await {
            Err(error) if is_over(&error) => {
                self.closed_at_probe.store(true, Relaxed);
                self.needs_key.store(true, Relaxed);
                Err(error)
            }
            reply => Ok(reply),
        }
    }

    /// Looks for eviction once behind a proxy that only passes commands with a key, as twemproxy
    /// does. Returns false if the shard is silent, and fails if the connection has ended.
    pub(in crate::redis::node) async fn probe_shard(
        &self,
        connection: &mut Connection,
        server: &str,
    ) -> RedisResult<bool> {
        if self.has_probed_shard.swap(true, Relaxed) {
            return Ok(true);
        }

        let script = probe_script(&[PROBE_KEY], PROBE_KEY);
        let Ok(reply) = timeout(SHARD_TIMEOUT, connection.request(&script)).await else {
            return Ok(false);
        };

        if let Ok(Value::Array(values)) = &reply {
            self.note_policy_of_script(values, server);
        }
        failure::refusal(reply).map(|_| true)
    }
}

fn probe_script(keys: &[&str], channel: &str) -> Cmd {
    cmd("EVAL").arg(PROBE).arg(keys.len()).arg(keys).arg(channel).take()
}

/// Servers word the error for a missing key differently, so any error without another known meaning
/// counts.
fn may_want_key(error: &RedisError) -> bool {
    describe(error.clone()).kind() == BackendErrorKind::Server
}
