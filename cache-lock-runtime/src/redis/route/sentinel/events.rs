//! The events that a sentinel publishes about failovers.

use redis::{FromRedisValue as _, PushKind, RedisError, Value, cmd};

use crate::redis::node::connection::Connection;

/// Each sentinel publishes this once it knows the new primary.
const SWITCHED: &str = "+switch-master";

/// Only a sentinel that tries to lead a failover publishes this, and the aborts.
const BEGUN: &str = "+try-failover";

const ABORTED: [&str; 3] = [
    "-failover-abort-not-elected",
    "-failover-abort-no-good-slave",
    "-failover-abort-slave-timeout",
];

pub(super) enum Event {
    /// The sentinel tries to replace the primary at this address.
    Begun {
        host: String,
        port: u16,
    },
    Aborted,
}

impl Event {
    /// Reads the data of a push. Returns `None` for any other event, and for another service.
    pub(super) fn read(data: Vec<Value>, service: &str) -> Option<Self> {
        let (channel, text) = <(String, String)>::from_redis_value(Value::Array(data)).ok()?;

        // The text is `master <service> <host> <port>`.
        let (_, text) = text.split_once(' ')?;
        let (text, port) = text.rsplit_once(' ')?;
        let (name, host) = text.rsplit_once(' ')?;
        if name != service {
            return None;
        }

        if channel == BEGUN {
            return Some(Self::Begun { host: host.to_owned(), port: port.parse().ok()? });
        }
        ABORTED.contains(&&*channel).then_some(Self::Aborted)
    }
}

/// Subscribes as far as the user's rights allow.
pub(super) async fn subscribe(connection: &mut Connection) -> Result<(), RedisError> {
    // One forbidden channel fails a whole command, and a user may have only the first right.
    subscribe_to(connection, &[], SWITCHED).await?;
    subscribe_to(connection, &ABORTED, BEGUN).await
}

/// Waits until the `last` channel is confirmed, or until the command is refused.
async fn subscribe_to(
    connection: &mut Connection,
    others: &[&str],
    last: &str,
) -> Result<(), RedisError> {
    connection.send(cmd("SUBSCRIBE").arg(others).arg(last));

    let last = Value::BulkString(last.into());
    loop {
        match connection.next().await? {
            Value::Push { kind: PushKind::Subscribe, data } if data.first() == Some(&last) => break,
            Value::Push { .. } => {}
            _ => break,
        }
    }

    Ok(())
}
