//! The lock of a ticket.

use std::{mem, sync::Arc};

use redis::Value;

use super::{
    RedisStore,
    call::{Call, TOKEN, milliseconds, room},
    connections::Connection,
    unexpected,
    window::Lane,
};
use crate::{
    protocol::messages::{Adoption, Extended, Extension, ReleaseRequest},
    types::{
        error::{BackendError, BackendErrorKind},
        fence::FencingToken,
    },
    util::clock::Instant,
};

impl RedisStore {
    pub(crate) async fn adopt(
        &self,
        adoption: &Adoption,
        give_up: Instant,
    ) -> Result<Option<(FencingToken, Instant)>, BackendError> {
        let Adoption { key, ticket, token, expire } = adoption;
        let mut call = Call::new(&self.inner.scripts.adopt, 3, 3, room(key, 2) + 2 * TOKEN);
        call.arg(key.as_str()).record_names([key.fence_key(), key.waiting_key()]);
        call.arg(token.as_str()).arg(milliseconds(*expire)).arg(&**ticket);
        // It may be sent twice; the lease counts from the first time.
        let sent_at = Instant::now();
        let mut pending = PendingAdoption { store: self, adoption, over: Vec::new() };
        let over = Some(&mut pending.over);
        let number = match self.run_over_any(Lane::Acquires, give_up, give_up, &call, over).await? {
            (Value::Int(0), _) => {
                pending.over.clear();
                return Ok(None);
            }
            (Value::Int(number), _) => FencingToken::new(number),
            (value, _) => return Err(unexpected(&value)),
        };
        let lease = Extension { key: key.clone(), token: token.clone(), expire: *expire };
        match self.confirmed(&[lease], vec![Extended::Kept], sent_at, give_up).await?[..] {
            [Extended::Kept] => {
                pending.over.clear();
                Ok(Some((number, sent_at)))
            }
            _ => {
                let message = "too few replicas have the lock";
                Err(BackendError::new(BackendErrorKind::Unavailable, message))
            }
        }
    }
}

/// A request for the lock of a ticket, until its caller has seen the answer. What it may take after that is taken back.
struct PendingAdoption<'a> {
    store: &'a RedisStore,
    adoption: &'a Adoption,
    /// The connections that it went over. A request that comes late does no harm to the one that was answered: it finds the
    /// adopter's record, or that the ticket is over.
    over: Vec<Arc<Connection>>,
}

impl Drop for PendingAdoption<'_> {
    fn drop(&mut self) {
        let Adoption { key, token, expire, .. } = self.adoption;
        let over = mem::take(&mut self.over);
        // After the first connection had ended, or a proxy had answered.
        let order_lost = over.len() > 1;
        for connection in over {
            let request = ReleaseRequest::new(token.clone(), *expire, Instant::now() + *expire);
            self.store.forget(connection, key.clone(), request, None, order_lost);
        }
    }
}
