//! What an operator asks about the record of a lock, and its removal.

use std::time::Duration;

use redis::{Cmd, Value};

use super::{
    RedisStore,
    call::{Call, room},
    servers::Servers,
    unexpected,
    window::Lane,
};
use crate::{
    api::manager::FoundRecord,
    types::{
        error::{BackendError, BackendErrorKind},
        fence::FencingToken,
        key::LockKey,
        owner::process_in,
    },
    util::clock::Instant,
};

impl RedisStore {
    /// Sends a command that does no harm if it is carried out twice.
    pub(crate) async fn command(
        &self,
        command: Cmd,
        give_up: Instant,
    ) -> Result<Value, BackendError> {
        let (value, _) = self.run(Lane::Acquires, give_up, give_up, &Call::plain(command)).await?;
        Ok(value)
    }

    pub(crate) async fn ask_sentinels(
        &self,
        question: &str,
    ) -> Vec<(String, Result<Value, BackendError>)> {
        match &*self.connections().servers {
            Servers::Single(_) => Vec::new(),
            Servers::Sentinels(sentinels) => sentinels.ask_each(question, &self.inner.driver).await,
        }
    }

    /// Has the connection opened over which pushes come.
    pub(crate) async fn receives_pushes(&self, give_up: Instant) -> Result<bool, BackendError> {
        self.connection_of(None, give_up).await?;
        Ok(self.connections().receives_pushes())
    }

    pub(crate) async fn find(
        &self,
        key: &LockKey,
        give_up: Instant,
    ) -> Result<Option<FoundRecord>, BackendError> {
        let mut call = Call::new(&self.inner.scripts.find, 1, 0, room(key, 0));
        call.arg(key.as_str());
        let (value, _) = self.run(Lane::Acquires, give_up, give_up, &call).await?;
        let Value::Array(found) = &value else {
            return if value == Value::Nil { Ok(None) } else { Err(unexpected(&value)) };
        };
        let [Value::BulkString(record), Value::Int(remaining)] = &found[..] else {
            return Err(unexpected(&value));
        };
        // A waiter may mark the record at any time.
        let token = record.strip_suffix(b"+").unwrap_or(record).to_vec();
        let process = str::from_utf8(&token).ok().and_then(process_in).map(str::to_owned);
        let remaining = u64::try_from(*remaining).ok().map(Duration::from_millis);
        Ok(Some(FoundRecord { token, process, remaining }))
    }

    pub(crate) async fn force_release(
        &self,
        key: &LockKey,
        token: &[u8],
        give_up: Instant,
    ) -> Result<Option<FencingToken>, BackendError> {
        let mut call = Call::new(&self.inner.scripts.force, 3, 1, room(key, 2) + token.len());
        call.arg(key.as_str()).record_names([key.fence_key(), key.waiting_key()]);
        call.arg(token);
        match self.run(Lane::Releases, give_up, give_up, &call).await? {
            // The first request, whose answer was lost, may have taken the lock away.
            (Value::Int(0), true) => {
                let message =
                    "the connection broke before the response arrived; the lock may be free";
                Err(BackendError::new(BackendErrorKind::Timeout, message))
            }
            (Value::Int(0), false) => Ok(None),
            (Value::Int(number), _) => Ok(Some(FencingToken::new(number))),
            (value, _) => Err(unexpected(&value)),
        }
    }
}
