//! The values of single flights on Redis.
//!
//! Renewals share their connection with these values, so the link limits the bytes in flight. But the
//! size of a value is known only from its reply. So a read names the largest size that it accepts, and
//! a larger value takes a second request. That limit follows the recent values of the key's prefix.
//!
//! Lua costs the server several times as much as a command. So a value that probably fits its limit
//! is read with `GETRANGE`, and a lone read of one that is probably large with `GET`. The script reads
//! the others, since it also reports the size of a larger value. Under the lock it reads all values,
//! since a proxy may send a plain read to a replica.

use std::{
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use futures_util::future::try_join;
use redis::Value;

use super::{
    RedisStore,
    node::{failure::unexpected, link::SMALLEST_WINDOW},
    wire::{call::Call, cluster::slot_of, reply},
};
use crate::{
    store::{
        Pushes, Response, Store as _,
        values::{Read, StoredValue, ValueName, Values, Written},
    },
    types::{
        error::{BackendError, BackendErrorKind},
        key::LockKey,
        namespace::StoredKey,
        owner::OwnerToken,
    },
    util::clock::Instant,
};

/// The lowest limit of a read while few are running. With more, fewer reads are in flight. With less,
/// more values need a second request.
const USUAL_LIMIT: usize = 16 * 1024;
/// The lowest limit of further reads.
const LOWEST_LIMIT: usize = 256;
/// The highest limit of a read in a large crowd, and in a small one. With more, a few large values of
/// a prefix would leave room for too few reads of its small ones, and of missing ones.
const HIGHEST_LIMITS: (usize, usize) = (4 * 1024, 64 * 1024);
/// Between those, the running reads share the window, or else this many bytes, which take four round trips.
const SHARED_BYTES: usize = 4 * SMALLEST_WINDOW;
/// This many reads with the usual limit take a quarter of the smallest window.
const FEW_READS: usize = 4;

/// A plain `GET` counts as this many bytes until its reply, even if its caller has gone. So at most
/// two values of any size are ahead of a renewal, and other reads still have room beside one.
const UNKNOWN_SIZE: usize = SMALLEST_WINDOW / 2;

/// What `PTTL` returns for a key without an expiry.
const NO_EXPIRY: Value = Value::Int(-1);

/// The running reads of a store, and what earlier ones have found. A wrong figure only costs time.
#[derive(Default)]
pub(super) struct Reads {
    running: AtomicUsize,
    /// A size that few recent values exceed, or 0, by the hash of a prefix.
    sizes: [AtomicUsize; 32],
    /// The server has refused `GETRANGE`, which the minimal ACL lacks.
    lacks_range: AtomicBool,
}

/// Counts as one of the running reads.
struct RunningRead<'a> {
    reads: &'a Reads,
    others: usize,
    size: &'a AtomicUsize,
}

/// The first request of a read, with the largest size that it returns.
enum Method {
    Get,
    Range(usize),
    Script(usize),
}

impl Reads {
    fn begin(&self, key: &LockKey) -> RunningRead<'_> {
        let prefix = key.as_str().split(':').next().unwrap_or_default();
        let size = &self.sizes[slot_of(prefix) % self.sizes.len()];
        RunningRead { reads: self, others: self.running.fetch_add(1, Relaxed), size }
    }
}

impl RunningRead<'_> {
    fn method(&self, read: Read<'_>, window: usize) -> Method {
        let size = self.size.load(Relaxed);
        let lowest = if self.others < FEW_READS { USUAL_LIMIT } else { LOWEST_LIMIT };
        let share = window.max(SHARED_BYTES) / (self.others + 1);
        let highest = share.clamp(HIGHEST_LIMITS.0, HIGHEST_LIMITS.1);
        let limit = (size + size / 2).clamp(lowest, highest);

        let lacks_range = self.reads.lacks_range.load(Relaxed);
        let is_large = size > if lacks_range { USUAL_LIMIT / 2 } else { highest };

        if matches!(read, Read::Locked(_)) {
            // Such a read rarely finds a value.
            Method::Script(lowest)
        } else if self.others == 0 && is_large {
            Method::Get
        } else if size > highest + highest / 2 {
            // Most values then take a second request, so the first need not make room for them.
            Method::Script(lowest)
        } else if size == 0 || size > highest || lacks_range {
            Method::Script(limit)
        } else {
            Method::Range(limit)
        }
    }

    /// The figure falls slowly, so that it covers values of mixed sizes. It at most doubles, so that a
    /// rare large value does not hold up the small ones.
    fn found(&self, size: usize) {
        let figure = match self.size.load(Relaxed) {
            0 => size,
            earlier => size.clamp(earlier - earlier.div_ceil(64), 2 * earlier),
        };
        self.size.store(figure, Relaxed);
    }
}

impl Drop for RunningRead<'_> {
    fn drop(&mut self) {
        self.reads.running.fetch_sub(1, Relaxed);
    }
}

impl RedisStore {
    /// Returns the replies for the value and for its remaining time. The first is nil without a value.
    ///
    /// If the value is replaced between two requests, it gets the time of the other one. That only
    /// decides whether this caller refreshes it.
    async fn read_value(
        &self,
        name: &ValueName,
        method: Method,
        read: Read<'_>,
        give_up: Instant,
    ) -> Result<(Value, Value), BackendError> {
        // With only the rest of the time, a further request would time out on a healthy server.
        let started = Instant::now();
        let send = |mut call: Call| {
            call.timed_from = Some(started);
            self.call(&name.key, call, give_up)
        };
        let with_time = async |call| match read {
            Read::Unlocked { wants_time: false } => Ok((send(call).await?, NO_EXPIRY)),
            // The short call goes first, so that a second large value cannot hold it back.
            _ => {
                let remaining = send(Call::remaining_of_value(name));
                try_join(remaining, send(call)).await.map(|(remaining, text)| (text, remaining))
            }
        };

        let mut limit = match method {
            Method::Get => return with_time(Call::get_value(name, UNKNOWN_SIZE)).await,
            Method::Script(limit) => limit,
            Method::Range(limit) => match with_time(Call::start_of_value(name, limit)).await {
                // JSON is never empty.
                Ok((Value::BulkString(text), _)) if text.is_empty() => {
                    return Ok((Value::Nil, Value::Nil));
                }
                Ok((Value::BulkString(text), _)) if text.len() > limit => limit,
                Ok(replies) => return Ok(replies),
                Err(error) if is_refusal(&error) => {
                    self.reads.lacks_range.store(true, Relaxed);
                    limit
                }
                Err(error) => return Err(error),
            },
        };

        // The value may grow between two requests.
        loop {
            let pair = match send(Call::recorded(name, limit, read)).await? {
                Value::Nil => return Ok((Value::Nil, Value::Nil)),
                Value::Array(pair) => pair,
                other => return Err(unexpected(&other)),
            };

            let [found, remaining] =
                <[Value; 2]>::try_from(pair).map_err(|other| unexpected(&Value::Array(other)))?;
            let Value::Int(size) = found else { return Ok((found, remaining)) };

            limit = size
                .try_into()
                .ok()
                .filter(|size| *size > limit)
                .ok_or_else(|| unexpected(&found))?;
            if let Read::Unlocked { .. } = read {
                return Ok((send(Call::get_value(name, limit)).await?, remaining));
            }
        }
    }
}

fn is_refusal(error: &BackendError) -> bool {
    matches!(
        error.kind(),
        BackendErrorKind::Denied | BackendErrorKind::Server | BackendErrorKind::Configuration
    )
}

impl Values for RedisStore {
    fn recorded<'a>(
        &'a self,
        name: &'a ValueName,
        read: Read<'a>,
        give_up: Instant,
    ) -> Response<'a, Option<StoredValue>> {
        Box::pin(async move {
            let running = self.reads.begin(name.key.key());
            let method = running.method(read, self.link(&name.key).server.window.load(Relaxed));
            let (text, remaining) = self.read_value(name, method, read, give_up).await?;
            if text == Value::Nil {
                running.found(0);
                return Ok(None);
            }

            let value = reply::read_value(text, &remaining).map_err(|value| unexpected(&value))?;
            running.found(value.text.len());
            Ok(Some(value))
        })
    }

    fn record<'a>(
        &'a self,
        name: &'a ValueName,
        token: &'a OwnerToken,
        text: &'a str,
        lifetime: Duration,
        give_up: Instant,
    ) -> Response<'a, Written> {
        Box::pin(async move {
            let call = Call::record(name, token, text, lifetime);
            // The value may queue behind others. Its lock is held meanwhile, so no other process
            // computes it.
            let queued = self.nodes.first.server.settings.longest_flight();

            match self.call(&name.key, call, give_up + queued).await? {
                Value::Int(0) => Ok(Written::LockLost),
                Value::Int(1) => Ok(Written::Stored),
                Value::Int(2) => Ok(Written::Invalidated),
                other => Err(unexpected(&other)),
            }
        })
    }

    fn invalidate<'a>(&'a self, name: &'a ValueName, give_up: Instant) -> Response<'a, ()> {
        Box::pin(
            async move { self.call(&name.key, Call::invalidate(name), give_up).await.map(drop) },
        )
    }

    fn announce<'a>(&'a self, key: &'a StoredKey, give_up: Instant) -> Response<'a, ()> {
        Box::pin(async move {
            if self.pushes(key) != Pushes::Unavailable {
                self.call(key, Call::announce(key), give_up).await?;
            }
            Ok(())
        })
    }
}
