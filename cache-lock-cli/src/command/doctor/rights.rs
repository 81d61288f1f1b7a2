//! Finds the ACL rules that the user lacks, by trying each command on test records.

use cache_lock::{
    BackendError, BackendErrorKind,
    private::records::{RecordNames, ServerHandle},
};

use crate::command::client::command;

/// The test lock expires if this process dies.
const TTL_MILLIS: &str = "10000";
/// Owner tokens and channels share the prefix `cl2:`.
const CHANNEL: &str = "cl2:doctor";

const SCRIPT: &str = "return 1";
const SCRIPT_SHA: &str = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";

/// The ACL rules that the user lacks.
#[derive(Debug, Default)]
pub(super) struct Lacks {
    pub(super) to_lock: Vec<&'static str>,
    pub(super) to_wait: Vec<&'static str>,
    pub(super) to_group: Vec<&'static str>,
    pub(super) to_count: bool,
    /// The rules whose commands have failed for another reason.
    pub(super) failures: Vec<(&'static str, BackendError)>,
}

impl Lacks {
    /// Tries the commands that every lock needs. Fails if the user may not access the keys or their
    /// database.
    pub(super) async fn try_locking(
        &mut self,
        node: &ServerHandle,
        names: &RecordNames,
    ) -> Result<(), BackendError> {
        let RecordNames { lock, fence, waiting, .. } = names;

        let commands = [
            ("+set", &["SET", lock, "doctor", "PX", TTL_MILLIS][..]),
            ("+get", &["GET", lock]),
            ("+pttl", &["PTTL", lock]),
            ("+pexpire", &["PEXPIRE", lock, TTL_MILLIS]),
            ("+del", &["DEL", lock]),
            ("+time", &["TIME"]),
            ("+eval", &["EVAL", SCRIPT, "3", lock, fence, waiting]),
            ("+evalsha", &["EVALSHA", SCRIPT_SHA, "1", lock]),
        ];
        self.to_lock = self.denied(node, &commands).await?;

        if node.is_node() {
            let denied = self.denied(node, &[("+asking", &["ASKING"])]).await?;
            self.to_lock.extend(denied);
        }
        Ok(())
    }

    /// Tries the commands of waiting lists and groups, which a quorum does not use.
    pub(super) async fn try_waiting(
        &mut self,
        node: &ServerHandle,
        names: &RecordNames,
    ) -> Result<(), BackendError> {
        let waiting = &names.waiting;

        let commands = [
            ("+zadd", &["ZADD", waiting, "1", "doctor"][..]),
            ("+zscore", &["ZSCORE", waiting, "doctor"]),
            ("+zrange", &["ZRANGE", waiting, "0", "0"]),
            ("+zcard", &["ZCARD", waiting]),
            ("+zrem", &["ZREM", waiting, "doctor"]),
            ("+publish &cl2:*", &["PUBLISH", CHANNEL, "doctor"]),
        ];
        self.to_wait = self.denied(node, &commands).await?;

        let commands = [
            ("+hset", &["HSET", waiting, "doctor", "1"][..]),
            ("+hmget", &["HMGET", waiting, "doctor"]),
            ("+hgetall", &["HGETALL", waiting]),
        ];
        self.to_group = self.denied(node, &commands).await?;

        // The record must expire, since the user may not be allowed to delete it.
        let _ = node.command(command(&["PEXPIRE", waiting, TTL_MILLIS])).await;

        let count = [("+pubsub|numsub", &["PUBSUB", "NUMSUB", CHANNEL][..])];
        self.to_count = !self.denied(node, &count).await?.is_empty();
        Ok(())
    }

    /// Returns the rules of the commands that are denied.
    async fn denied(
        &mut self,
        node: &ServerHandle,
        commands: &[(&'static str, &[&str])],
    ) -> Result<Vec<&'static str>, BackendError> {
        let mut denied = Vec::new();
        for &(rule, words) in commands {
            let Err(error) = node.command(command(words)).await else { continue };

            let message = error.to_string();
            let is_of_key = message.contains("access") && message.contains("key");
            match error.kind() {
                BackendErrorKind::Denied if is_of_key || is_of_database(&error) => {
                    return Err(error);
                }
                BackendErrorKind::Denied => denied.push(rule),
                // The server checks permissions before the record's type.
                BackendErrorKind::ForeignRecord => {}
                // The manager uses EVAL if the server knows neither the script nor EVALSHA.
                BackendErrorKind::Server if rule == "+evalsha" => {}
                _ => self.failures.push((rule, error)),
            }
        }

        Ok(denied)
    }
}

/// Valkey then denies each command, although the user has its rule.
pub(super) fn is_of_database(error: &BackendError) -> bool {
    error.to_string().contains("`db=`")
}
