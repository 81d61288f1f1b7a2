//! Calls of the scripts: what a request sends, and what its answer says.

use std::time::Duration;

use redis::{Cmd, RedisWrite, ToRedisArgs, Value};

use super::{
    inbox::Rights,
    script::{LuaScript, Scripts},
};
use crate::{
    protocol::messages::{
        AcquireRequest, AcquireResponse, Extended, Extension, ReleaseRequest, RequestKind,
    },
    types::{
        fence::Numbers,
        key::{LockKey, RecordName},
        owner::{OwnerToken, is_kept, is_retainable, process_of},
    },
    util::clock::Instant,
};

/// How long a grant lasts that is not claimed: its manager may have been stopped. The scripts know it.
const CLAIM: Duration = Duration::from_millis(500);

/// The room that all but the keys and tokens of a call take: its name, the hash, numbers.
const OVERHEAD: usize = 80;
/// The room that a name beside a key takes more than twice the key.
const SUFFIX: usize = 12;
/// The room that most names beside a key fit into.
const NAME: usize = 128;
/// A token's form and random part, and the host and process of most.
pub(super) const TOKEN: usize = 64;

/// A call of a script, or a plain command, to be sent as often as needed.
pub(super) struct Call<'a> {
    script: Option<&'a LuaScript>,
    /// Names the script by its hash: a server that does not know it refuses the call.
    pub(super) command: Cmd,
    /// An error inside the response is that of one lock, and the script has taken the locks before it.
    pub(super) may_fail_in_part: bool,
}

impl<'a> Call<'a> {
    /// Begins a call with so many keys. `text`: the length of its keys and tokens, about. What follows is
    /// written in place.
    pub(super) fn new(script: &'a LuaScript, keys: usize, arguments: usize, text: usize) -> Self {
        let mut command = Cmd::with_capacity(3 + keys + arguments, OVERHEAD + text);
        command.arg("EVALSHA").arg(&script.hash).arg(keys);
        Self { script: Some(script), command, may_fail_in_part: false }
    }

    #[cfg(feature = "serde")]
    pub(super) fn get(name: &str) -> Self {
        let mut command = redis::cmd("GET");
        command.arg(name);
        Self::plain(command)
    }

    pub(super) fn plain(command: Cmd) -> Self {
        Self { script: None, command, may_fail_in_part: false }
    }

    pub(super) fn arg(&mut self, argument: impl ToRedisArgs) -> &mut Self {
        self.command.arg(argument);
        self
    }

    /// The names of records beside locks.
    pub(super) fn record_names<'k>(
        &mut self,
        names: impl IntoIterator<Item = RecordName<'k>>,
    ) -> &mut Self {
        let mut text = String::with_capacity(NAME);
        for name in names {
            text.clear();
            name.push_to(&mut text);
            self.command.write_arg(text.as_bytes());
        }
        self
    }

    /// A request for a lock. `wait`: its token joins the waiting list if the lock is taken. A user without the
    /// right to read the record could not release it, so the script reads it first, as for a token on the
    /// list.
    pub(super) fn acquire(
        scripts: &'a Scripts,
        request: &AcquireRequest,
        wait: bool,
        rights: Rights,
    ) -> Self {
        let AcquireRequest { key, token, kind, expire, block, .. } = request;
        if matches!(kind, RequestKind::Plain) && rights.reads {
            return Self::set(key, token, *expire);
        }
        let old = match kind {
            RequestKind::Pass(old) => Some(old),
            _ => None,
        };
        let script = if old.is_some() { &scripts.pass } else { &scripts.acquire };
        let tokens = 1 + usize::from(old.is_some());
        let mut call = Self::new(script, 3, 7, room(key, 2) + TOKEN * tokens);
        call.arg(key.as_str()).record_names([key.fence_key(), key.waiting_key()]);
        call.arg(token.as_str()).arg(milliseconds(*expire));
        let listed = matches!(kind, RequestKind::Again | RequestKind::Claim) || !rights.reads;
        // Each argument costs the server as much as a tenth of a command.
        if *block == 1 && wait && !listed && old.is_none() {
            return call;
        }
        call.arg(*block).arg(wait);
        match old {
            Some(old) => {
                call.arg(old.token.as_str()).arg(claim(old)).uncounted(rights);
            }
            None if listed => {
                call.arg(if matches!(kind, RequestKind::Claim) { 2 } else { 1 });
            }
            None => {}
        }
        call
    }

    /// Requests for several locks, which differ in their keys alone.
    pub(super) fn acquire_all(scripts: &'a Scripts, requests: &[AcquireRequest]) -> Self {
        let keys = requests.iter().map(|request| &request.key);
        let text = keys.clone().map(|key| room(key, 1)).sum::<usize>() + TOKEN;
        let mut call = Self::new(&scripts.acquire_all, 2 * requests.len(), 3, text);
        call.may_fail_in_part = true;
        call.locks(keys.clone()).record_names(keys.map(LockKey::fence_key));
        if let Some(first) = requests.first() {
            debug_assert!(requests.iter().all(|request| request.token == first.token));
            call.arg(first.token.as_str()).arg(milliseconds(first.expire));
            if first.block != 1 {
                call.arg(first.block);
            }
        }
        call
    }

    fn locks<'k>(&mut self, keys: impl Iterator<Item = &'k LockKey>) -> &mut Self {
        for key in keys {
            self.arg(key.as_str());
        }
        self
    }

    /// Takes the lock if it is free.
    fn set(key: &LockKey, token: &OwnerToken, expire: Duration) -> Self {
        let command = Cmd::with_capacity(6, OVERHEAD + key.as_str().len() + TOKEN);
        let mut call = Self::plain(command);
        call.arg("SET").arg(key.as_str()).arg(token.as_str());
        call.arg("NX").arg("PX").arg(milliseconds(expire));
        call
    }

    pub(super) fn extend(scripts: &'a Scripts, leases: &[Extension]) -> Self {
        let text = leases.iter().map(|lease| room(&lease.key, 0) + TOKEN + 16).sum();
        let mut call = Self::new(&scripts.extend, leases.len(), 2 * leases.len(), text);
        for lease in leases {
            call.arg(lease.key.as_str());
        }
        for lease in leases {
            call.arg(lease.token.as_str()).arg(milliseconds(lease.expire));
        }
        call
    }

    pub(super) fn release(
        scripts: &'a Scripts,
        key: &LockKey,
        request: &ReleaseRequest,
        rights: Rights,
    ) -> Self {
        // A try that comes late keeps the lock for the rest of its time.
        let kept = request.keeps.map(|until| until - Instant::now()).filter(|rest| !rest.is_zero());
        let script = if kept.is_some() { &scripts.keep } else { &scripts.release };
        let mut call = Self::new(script, 2, 3, room(key, 1) + TOKEN);
        call.arg(key.as_str()).record_names([key.waiting_key()]);
        call.arg(request.token.as_str());
        if let Some((rest, until)) = kept.zip(request.keeps) {
            call.arg(milliseconds(rest)).arg(request.token.kept(key, until));
            return call;
        }
        let claim = claim(request);
        if claim != milliseconds(CLAIM) || !rights.counts {
            call.arg(claim).uncounted(rights);
        }
        call
    }

    /// The releases of several locks without the names of their waiting lists. `None` if a record is likely marked, or
    /// if the tokens differ, as they do after a wait.
    pub(super) fn release_unmarked(
        scripts: &'a Scripts,
        requests: &[(LockKey, ReleaseRequest)],
    ) -> Option<Self> {
        let token = &requests.first()?.1.token;
        if requests.iter().any(|(_, request)| request.likely_marked || request.token != *token) {
            return None;
        }
        let text = requests.iter().map(|(key, _)| room(key, 0)).sum::<usize>() + TOKEN;
        let mut call = Self::new(&scripts.release_unmarked, requests.len(), 1, text);
        call.locks(requests.iter().map(|(key, _)| key)).arg(token.as_str());
        Some(call)
    }

    /// The releases of several locks, whose claims are as long.
    pub(super) fn release_all(
        scripts: &'a Scripts,
        requests: &[(LockKey, ReleaseRequest)],
        rights: Rights,
    ) -> Self {
        let share_token = requests.windows(2).all(|pair| pair[0].1.token == pair[1].1.token);
        let tokens = if share_token { 1 } else { requests.len() };
        let keys = requests.iter().map(|(key, _)| key);
        let text = keys.clone().map(|key| room(key, 1)).sum::<usize>() + TOKEN * tokens;
        let mut call = Self::new(&scripts.release_all, 2 * requests.len(), 2 + tokens, text);
        call.locks(keys.clone()).record_names(keys.map(LockKey::waiting_key));
        call.arg(requests.iter().map(|(_, request)| claim(request)).min().unwrap_or_default());
        call.arg(!rights.counts);
        for (_, request) in requests.iter().take(tokens) {
            call.arg(request.token.as_str());
        }
        call
    }

    /// The last argument of the scripts that grant, left out where the user may count subscribers.
    fn uncounted(&mut self, rights: Rights) {
        if !rights.counts {
            self.arg(1);
        }
    }

    /// The call that carries the script, and makes it known. `None` for a plain command.
    pub(super) fn in_full(&self) -> Option<Cmd> {
        let mut in_full = redis::cmd("EVAL");
        in_full.arg(self.script?.source);
        for argument in self.command.args_iter().skip(2) {
            if let redis::Arg::Simple(argument) = argument {
                in_full.arg(argument);
            }
        }
        Some(in_full)
    }
}

/// The answer to [`Call::acquire`].
pub(super) fn read_acquired(value: &Value, sent_at: Instant) -> Option<AcquireResponse> {
    let got = |numbers, others| Some(AcquireResponse::Got { numbers, sent_at, others });
    let reply = match value {
        Value::Array(reply) => &reply[..],
        Value::Okay => return got(Numbers::NONE, false),
        Value::Nil => return Some(AcquireResponse::Taken),
        Value::BulkString(number) => return got(read_numbers(number, 1)?, false),
        _ => return None,
    };
    match reply {
        [Value::Int(1), Value::Nil, Value::Int(0), Value::Int(others)] => {
            got(Numbers::NONE, *others > 0)
        }
        [Value::Int(1), Value::BulkString(high), Value::Int(count), Value::Int(others)] => {
            got(read_numbers(high, *count)?, *others > 0)
        }
        [Value::Int(0), Value::Int(remaining), holder, Value::Int(listed)] => {
            let remaining = u64::try_from(*remaining).ok().map(Duration::from_millis);
            let token = match holder {
                Value::BulkString(token) => Some(str::from_utf8(token).ok()?),
                _ => None,
            };
            let (retains, kept) = (token.is_some_and(is_retainable), token.is_some_and(is_kept));
            let holder = token.map(|token| process_of(token).into());
            Some(AcquireResponse::Busy { remaining, holder, listed: *listed == 1, retains, kept })
        }
        [Value::Int(2), Value::Int(listed), Value::Int(_)] => {
            Some(AcquireResponse::Free { listed: *listed == 1 })
        }
        _ => None,
    }
}

/// How many locks, from the first on, the response to [`Call::acquire`] or [`Call::acquire_all`] grants.
pub(super) fn count_granted(value: &Value, locks: usize, sent_at: Instant) -> usize {
    let is_grant =
        |value: &Value| matches!(read_acquired(value, sent_at), Some(AcquireResponse::Got { .. }));
    match value {
        value if is_grant(value) => locks,
        // The response for one lock begins with an integer, which is no grant.
        Value::Array(each) => each.iter().take(locks).take_while(|one| is_grant(one)).count(),
        _ => 0,
    }
}

/// The numbers that a script has reserved: the highest as text, and their count.
fn read_numbers(high: &[u8], count: i64) -> Option<Numbers> {
    let high: i64 = str::from_utf8(high).ok()?.parse().ok()?;
    (0 < count && count <= high && high < 1 << 53).then(|| Numbers::new(high - count + 1, high))
}

/// The answer to [`Call::extend`] of so many leases.
pub(super) fn read_extended(value: &Value, leases: usize) -> Option<Vec<Extended>> {
    let extended = |value: &Value| match value {
        Value::Int(1) => Some(Extended::Kept),
        Value::Int(0) => Some(Extended::Gone),
        _ => None,
    };
    match value {
        Value::Array(kept) if kept.len() == leases => kept.iter().map(extended).collect(),
        _ => None,
    }
}

/// The answer to [`Call::release`]: whether the lock was the owner's.
pub(super) fn read_released(value: &Value) -> Option<bool> {
    match value {
        Value::Int(1 | 2) => Some(true),
        Value::Int(0) => Some(false),
        _ => None,
    }
}

/// Whether an answer to [`Call::acquire`] or [`Call::release`] says that the user may not read the
/// waiting list, or not publish.
pub(super) fn tells_of_refusal(value: &Value) -> bool {
    match value {
        Value::Int(2) => true,
        Value::Array(reply) => matches!(
            &reply[..],
            [Value::Int(1), _, _, Value::Int(-1)] | [Value::Int(2), _, Value::Int(1)]
        ),
        _ => false,
    }
}

/// About what a key and so many names beside it take.
pub(super) fn room(key: &LockKey, beside: usize) -> usize {
    (1 + 2 * beside) * key.as_str().len() + beside * SUFFIX
}

/// Rounds up: a lease is never shorter on the server than its holder believes.
pub(super) fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

/// How long the claim of a grant lasts that a release makes. A yield makes none: 0.
fn claim(release: &ReleaseRequest) -> u64 {
    milliseconds(if release.yields { Duration::ZERO } else { release.expire.min(CLAIM) })
}
