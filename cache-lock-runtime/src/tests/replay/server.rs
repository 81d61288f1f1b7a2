//! Replays random walks of the protocol's model (`tests/model/`) on the scripts. A real server
//! executes each request that the model's server executes, through the store's code for building
//! calls and parsing responses and pushes. After each request, the response, the pushes and the
//! records must match the model.
//!
//! Time is simulated. A tick of the model is half a second, so a claim, the cap of a timer and the
//! lifetime of a waiting list last as many ticks in the scripts as in the model, without scaling.
//! Between requests, the records have no expiry. Each request runs in a transaction that first sets
//! their TTLs from the model's clock, and afterwards reads the TTLs that the script has left.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc,
        mpsc::{Receiver, channel},
    },
    time::Duration,
};

use redis::{Connection, PushInfo, Value};
use test_support::lock_model::{
    Config, LockView, Push as ModelPush, Response, ServedView, Times, Token, View,
};
use test_support::{PatternSubscriber, RedisServer};

use crate::redis::wire::{
    call::{Call, Rights},
    reply::{read_acquired, read_extended, read_push, read_released},
};
use crate::{
    protocol::messages::{
        AcquireRequest, AcquireResponse, Busy, Extended, Extension, Push, ReleaseRequest,
    },
    types::{
        fence::TokenRange,
        namespace::StoredKey,
        owner::{OwnerToken, TokenSource, is_kept},
        shares::Shares,
    },
    util::clock::Instant,
};

mod scripts;

/// The real duration of one tick of the model.
pub(crate) const TICK: Duration = Duration::from_millis(500);

/// The code's durations, in ticks.
pub(crate) const TIMES: Times =
    Times { expire: 4, drift: 1, claim: 1, cap: 2, wait: 10, retain: 1, keep: 1 };

const TICK_MILLISECONDS: i64 = 500;

/// The token of a holder that knows nothing of the protocol.
const FOREIGN: &str = "another library";
/// The test's Redis user has all rights.
pub(crate) const ALL: Rights = Rights { counts: true, reads: true, is_restricted: false };

pub(crate) const FENCE_LIFETIME: Duration = Duration::from_hours(24);

/// A manager's request to the server.
#[derive(Clone, Debug)]
pub(crate) enum StoreRequest {
    Acquire {
        request: AcquireRequest,
        /// The manager can receive a push when its turn comes.
        has_inbox: bool,
    },
    /// One lock of a set.
    OfSet(AcquireRequest),
    Extension(Extension),
    Release(ReleaseRequest),
}

/// The server's response, as the store parses it.
#[derive(Clone, Debug)]
pub(crate) enum StoreResponse {
    Acquired(AcquireResponse),
    Extended(Extended),
    Released(bool),
}

/// Maps the model's owner tokens to real ones.
pub(crate) type Tokens = HashMap<Token, OwnerToken>;

/// A real server, and a real subscription for the inbox of each manager.
pub(crate) struct ReplayServer {
    connection: Connection,
    inboxes: Vec<Subscriber>,
    pub(crate) key: StoredKey,
    records: Records,
    /// Maps the model's fencing tokens to real ones.
    fencing_tokens: HashMap<u16, i64>,
    last_fencing_token: i64,
    /// How many real fencing tokens are reserved for each one in the model, if the model reserves
    /// several.
    pub(crate) scale: u16,
    /// A pattern subscriber, present in every other walk. PUBLISH counts it, which must not make a
    /// dead manager look alive.
    watcher: Option<PatternSubscriber>,
    redis: RedisServer,
}

/// The lock (`L`), fence (`F`) and waiting list (`W`), with their TTLs in milliseconds.
#[derive(Debug, Default)]
struct Records {
    lock: Option<(String, i64)>,
    fence: Option<i64>,
    waiting: Vec<String>,
    waiting_left: i64,
}

struct Subscriber {
    connection: Connection,
    received: Receiver<PushInfo>,
    channel: String,
    is_open: bool,
}

impl ReplayServer {
    /// Starts a server for these managers. Without `push`, the server does not permit pushes.
    pub(crate) fn start(managers: &[Arc<TokenSource>], push: bool) -> Self {
        // By default, a user has no right to any channel.
        let redis = RedisServer::builder().user("silent", "silent", "~* +@all").start();
        let url = if push { redis.url() } else { redis.url_of_user("silent") };
        let connect = |url: &str| {
            let client = redis::Client::open(url).expect("the URL is one");
            client.get_connection().expect("the server is there")
        };

        let mut inboxes = Vec::new();
        for tokens in managers {
            let mut connection = connect(&format!("{}?protocol=resp3", redis.url()));
            let (sender, received) = channel();
            connection.set_push_sender(sender);
            let channel = tokens.channel();
            let is_open = false;
            inboxes.push(Subscriber { connection, received, channel, is_open });
        }

        Self {
            connection: connect(&url),
            inboxes,
            key: StoredKey::from("replayed"),
            records: Records::default(),
            fencing_tokens: HashMap::new(),
            last_fencing_token: 0,
            scale: 1,
            watcher: None,
            redis,
        }
    }

    /// Begins a new walk. The server is empty except for the foreign holder's record.
    pub(crate) fn begin(&mut self, config: &Config) {
        self.flush();
        self.fencing_tokens.clear();
        self.watcher = match self.watcher.take() {
            None => Some(PatternSubscriber::of(&self.redis)),
            Some(_) => None,
        };

        if config.foreign {
            let left = i64::from(config.times.cap) * TICK_MILLISECONDS;
            self.do_now(redis::cmd("SET").arg(self.key.as_str()).arg(FOREIGN));
            self.records.lock = Some((FOREIGN.to_owned(), left));
        }

        for manager in 0..self.inboxes.len() {
            if config.push { self.open_inbox(manager) } else { self.close_inbox(manager) }
        }
    }

    pub(crate) fn open_inbox(&mut self, manager: usize) {
        let inbox = &mut self.inboxes[manager];
        inbox.forget_pushes();
        if !inbox.is_open {
            inbox.connection.subscribe_resp3(&inbox.channel).expect("subscribed");
            inbox.is_open = true;
        }
    }

    pub(crate) fn close_inbox(&mut self, manager: usize) {
        let inbox = &mut self.inboxes[manager];
        if inbox.is_open {
            inbox.connection.unsubscribe_resp3(&inbox.channel).expect("unsubscribed");
            inbox.is_open = false;
            inbox.forget_pushes();
        }
    }

    pub(crate) fn flush(&mut self) {
        self.do_now(&redis::cmd("FLUSHALL"));
        self.records = Records::default();
    }

    pub(crate) fn delete_lock(&mut self) {
        self.do_now(redis::cmd("DEL").arg(self.key.as_str()));
        self.records.lock = None;
    }

    /// Advances the simulated time by one tick.
    pub(crate) fn tick(&mut self) {
        if let Some((_, left)) = &mut self.records.lock {
            *left -= TICK_MILLISECONDS;
            if *left <= 0 {
                self.delete_lock();
            }
        }

        if !self.records.waiting.is_empty() {
            self.records.waiting_left -= TICK_MILLISECONDS;
            if self.records.waiting_left <= 0 {
                self.do_now(redis::cmd("DEL").arg(self.key.waiting_key().to_string()));
                self.records.waiting.clear();
                self.records.waiting_left = 0;
            }
        }
    }

    /// Executes a request. Returns the response, and the pushes that each manager received.
    pub(crate) fn serve(
        &mut self,
        store_request: &StoreRequest,
    ) -> Result<(Value, Vec<Vec<Push>>), String> {
        self.execute(&self.call(store_request))
            .map_err(|error| format!("{store_request:?} {error}"))
    }

    pub(crate) fn execute(&mut self, call: &Call) -> Result<(Value, Vec<Vec<Push>>), String> {
        let lock = self.key.as_str().to_owned();
        let waiting = self.key.waiting_key().to_string();
        let call = call.in_full();

        let mut transaction = redis::pipe();
        transaction.atomic();
        if let Some((_, left)) = self.records.lock {
            transaction.cmd("PEXPIRE").arg(&lock).arg(left).ignore();
        }
        if !self.records.waiting.is_empty() {
            transaction.cmd("PEXPIRE").arg(&waiting).arg(self.records.waiting_left).ignore();
        }
        if self.scale > 1
            && let Some(last) = self.records.fence
        {
            // Simulates a second without a reservation, so that many fencing tokens are available.
            self.last_fencing_token = last - 1_000_000;
            let fence = self.key.fence_key().to_string();
            transaction.cmd("SET").arg(fence).arg(self.last_fencing_token).arg("KEEPTTL").ignore();
        }

        transaction.add_command(call);

        transaction.cmd("TIME");
        transaction.cmd("GET").arg(&lock);
        transaction.cmd("PTTL").arg(&lock);
        transaction.cmd("ZRANGE").arg(&waiting).arg(0).arg(-1);
        transaction.cmd("PTTL").arg(&waiting);
        transaction.cmd("GET").arg(self.key.fence_key().to_string());
        transaction.cmd("PTTL").arg(self.key.fence_key().to_string());
        transaction.cmd("PERSIST").arg(&lock).ignore();
        transaction.cmd("PERSIST").arg(&waiting).ignore();

        type Found = (Value, (i64, i64), Option<String>, i64, Vec<String>, i64, Option<i64>, i64);
        let found: Found =
            transaction.query(&mut self.connection).map_err(|error| format!("failed: {error}"))?;
        let (response, time, lock, lock_left, waiting, waiting_left, fence, fence_left) = found;

        let has_end = |exists: bool, left: i64| exists == (left > 0);
        if !has_end(lock.is_some(), lock_left)
            || !has_end(!waiting.is_empty(), waiting_left)
            || !has_end(fence.is_some(), fence_left)
        {
            return Err("leaves a record without an end".to_owned());
        }
        if fence > Some(time.0 * 1_000_000 + time.1) {
            return Err("reserves fencing tokens that lie ahead of the time".to_owned());
        }

        // Rounds away the microseconds that have passed since the transaction began.
        let whole =
            |left: i64| (left + TICK_MILLISECONDS - 1) / TICK_MILLISECONDS * TICK_MILLISECONDS;
        let lock = match lock {
            Some(record) => {
                let record = self.round_shares(record);
                let record = if is_kept(&record) { FOREIGN.to_owned() } else { record };
                Some((record, whole(lock_left)))
            }
            None => None,
        };
        self.records = Records { lock, fence, waiting, waiting_left: whole(waiting_left.max(0)) };

        Ok((response, self.pushes()))
    }

    /// Rounds the ends in a record of shares to whole ticks, since its clock has run on during the
    /// transaction.
    fn round_shares(&mut self, record: String) -> String {
        if !record.starts_with("cl3:") {
            return record;
        }

        let round = |part: &str| match part.split_once('=') {
            Some((token, end)) => {
                let end: i64 = end.parse().expect("an end is a number");
                let ticks = (end + TICK_MILLISECONDS / 2) / TICK_MILLISECONDS;
                format!("{token}={}", ticks * TICK_MILLISECONDS)
            }
            None => part.to_owned(),
        };

        let record = Vec::from_iter(record.split(' ').map(round)).join(" ");
        self.do_now(redis::cmd("SET").arg(self.key.as_str()).arg(&record));
        record
    }

    /// The remaining time of each share or grant, and the waiting list.
    pub(crate) fn shares(&self) -> (BTreeMap<&str, Duration>, &[String]) {
        let entries = self.records.lock.iter().flat_map(|(record, left)| {
            let left = Duration::from_millis(left.unsigned_abs());
            let grant = || vec![(record.trim_end_matches('+'), left)];
            Shares::read(record, left).map_or_else(grant, |shares| shares.holders)
        });
        (entries.collect(), &self.records.waiting)
    }

    fn call(&self, store_request: &StoreRequest) -> Call {
        match store_request {
            StoreRequest::Acquire { request, has_inbox } => {
                Call::acquire(request, request.wait && *has_inbox, ALL, FENCE_LIFETIME)
            }
            StoreRequest::OfSet(request) => Call::acquire_all(&[request], FENCE_LIFETIME),
            StoreRequest::Extension(extension) => Call::extend(std::slice::from_ref(extension)),
            StoreRequest::Release(request) => Call::release(&self.key, request, ALL),
        }
    }

    /// Returns the pushes that each inbox has received since the last call. A published message
    /// arrives before the response to a later `PING` on the same connection.
    fn pushes(&mut self) -> Vec<Vec<Push>> {
        let ping = redis::cmd("PING").get_packed_command();
        for inbox in self.inboxes.iter_mut().filter(|inbox| inbox.is_open) {
            inbox.connection.send_packed_command(&ping).expect("the connection stands");
        }

        let mut pushes = Vec::new();
        for inbox in &mut self.inboxes {
            let mut is_drained = !inbox.is_open;
            while !is_drained {
                let read = inbox.connection.recv_response().expect("the connection stands");
                is_drained = !matches!(read, Value::Push { .. });
            }

            let received = inbox.received.try_iter();
            pushes.push(received.filter_map(|info| read_push(info.data.get(1)?)).collect());
        }

        pushes
    }

    fn do_now(&mut self, command: &redis::Cmd) {
        command.exec(&mut self.connection).expect("the server is there");
    }

    /// Checks that the response to a request matches the model.
    pub(crate) fn check_response(
        &mut self,
        store_request: &StoreRequest,
        value: &Value,
        served: &ServedView,
    ) -> Result<(), String> {
        let mismatch = || {
            format!("{store_request:?} got the response {value:?} instead of {:?}", served.response)
        };
        let parsed = store_request.read(value, Instant::from_nanos(0)).ok_or_else(mismatch)?;

        let agrees = match (served.response, &parsed) {
            (
                Response::Acquired { block, others },
                StoreResponse::Acquired(AcquireResponse::Acquired {
                    fencing_tokens,
                    remote_waiters: real_others,
                    ..
                }),
            ) => {
                // A plain command and a set do not look at the list.
                let reads_list = !matches!(value, Value::Okay)
                    && !matches!(store_request, StoreRequest::OfSet(_));
                let real_others = *real_others > 0;
                let others_agree = others == real_others || (!reads_list && !real_others);
                let tokens_agree = self.reserved(block, *fencing_tokens)?;
                tokens_agree && others_agree
            }
            (
                Response::Busy { ttl, foreign },
                StoreResponse::Acquired(AcquireResponse::Busy(Busy {
                    remaining,
                    holder,
                    listed,
                    kept,
                    ..
                })),
            ) => {
                let waits = matches!(store_request, StoreRequest::Acquire { has_inbox: true, .. });
                remaining.is_some_and(|left| in_ticks(left) == u128::from(ttl))
                    && foreign == (holder.is_none() || *kept)
                    && *listed == (waits && !foreign)
            }
            // The model treats the pause that follows as a section.
            (
                Response::Acquired { others: false, .. },
                StoreResponse::Acquired(AcquireResponse::ListReset),
            ) => true,
            // The response to an extension does not say whether others wait.
            (Response::Kept { .. }, StoreResponse::Extended(Extended::Held)) => true,
            (Response::Taken, StoreResponse::Acquired(AcquireResponse::Taken))
            | (Response::Free, StoreResponse::Acquired(AcquireResponse::Free { .. }))
            | (Response::Lost, StoreResponse::Extended(Extended::Gone))
            | (Response::Released, StoreResponse::Released(true))
            | (Response::NotHeld, StoreResponse::Released(false)) => true,
            _ => false,
        };

        if agrees { Ok(()) } else { Err(mismatch()) }
    }

    /// Records reserved fencing tokens. Each block must be above all earlier ones, and as long as
    /// the model's.
    fn reserved(
        &mut self,
        block: Option<test_support::lock_model::Block>,
        mut fencing_tokens: TokenRange,
    ) -> Result<bool, String> {
        let Some(block) = block else { return Ok(fencing_tokens.is_empty()) };
        let real: Vec<_> = std::iter::from_fn(|| fencing_tokens.take())
            .map(|fencing_token| fencing_token.as_i64())
            .collect();
        if real.first().is_none_or(|&first| first <= self.last_fencing_token) {
            return Err(format!("{real:?} were reserved after {}", self.last_fencing_token));
        }

        self.last_fencing_token = *real.last().unwrap_or(&self.last_fencing_token);
        if self.records.fence != Some(self.last_fencing_token) {
            return Err(format!("{real:?} were reserved; the fence is {:?}", self.records.fence));
        }

        let scale = if block.left() > 1 { self.scale } else { 1 };
        let as_many = real.len() == usize::from(block.left() * scale);
        self.fencing_tokens.extend((block.low..=block.high).zip(real));
        Ok(as_many)
    }

    /// Returns the real fencing token for one of the model's.
    pub(crate) fn fencing_token(&self, fencing_token: u16) -> Option<i64> {
        self.fencing_tokens.get(&fencing_token).copied()
    }

    /// Checks that the received pushes are those that the model's server published. Skips managers
    /// that have stopped listening, since they still receive some here.
    pub(crate) fn check_pushes(
        &self,
        pushes: &[Vec<Push>],
        served: &ServedView,
        after: &View,
        tokens: &Tokens,
    ) -> Result<(), String> {
        for (manager, real) in (0..).zip(pushes) {
            if after.managers[usize::from(manager)].inbox != test_support::lock_model::Inbox::Live {
                continue;
            }

            let of = |push: &&ModelPush| push.token().manager == manager;
            let expected: Vec<_> = served.published.iter().filter(of).collect();
            let agrees = expected.len() == real.len()
                && expected.iter().zip(real).all(|(push, real)| self.is_same(**push, real, tokens));
            if !agrees {
                return Err(format!("{real:?} came instead of {expected:?}"));
            }
        }
        Ok(())
    }

    pub(crate) fn is_same(&self, push: ModelPush, real: &Push, tokens: &Tokens) -> bool {
        let key = self.key.clone();
        let Some(token) = tokens.get(&push.token()).map(OwnerToken::to_string) else {
            return false;
        };

        let expected = match push {
            ModelPush::Grant(_) => Push::Grant { key: key.key().clone(), token },
            ModelPush::Demand(_) => Push::Demand { key: key.key().clone(), token },
            ModelPush::Yielded(_) => Push::Yielded { key: key.key().clone(), token },
        };
        *real == expected
    }

    /// Checks that the records match the model.
    pub(crate) fn check_records(&self, view: &View, tokens: &Tokens) -> Result<(), String> {
        let text = |token: Token| match tokens.get(&token) {
            _ if token == Token::FOREIGN => FOREIGN.to_owned(),
            Some(token) => token.to_string(),
            None => "a token without an owner".to_owned(),
        };
        let milliseconds = |ticks: u8| i64::from(ticks) * TICK_MILLISECONDS;
        let marked = |lock: LockView| text(lock.token) + if lock.marked { "+" } else { "" };
        let lock = view.lock.map(|lock| (marked(lock), milliseconds(lock.ttl)));
        let waiting: Vec<_> = view.waiting.iter().map(|&token| text(token)).collect();

        let records = &self.records;
        if records.lock != lock
            || records.waiting != waiting
            || records.waiting_left != milliseconds(view.waiting_ttl)
            || records.fence.is_some() != view.fence.is_some()
        {
            return Err(format!(
                "the records are {records:?}; the model has {lock:?} and {waiting:?} for {} ticks, \
                 and the fence {:?}",
                view.waiting_ttl, view.fence
            ));
        }

        Ok(())
    }

    /// Whether the token holds the lock or is on the waiting list.
    pub(crate) fn knows(&self, token: &OwnerToken) -> bool {
        let token = token.to_string();
        self.records.lock.as_ref().is_some_and(|(record, _)| record.trim_end_matches('+') == token)
            || self.records.waiting.contains(&token)
    }
}

impl StoreRequest {
    /// Parses the response to this request.
    pub(crate) fn read(&self, value: &Value, sent_at: Instant) -> Option<StoreResponse> {
        match self {
            Self::Acquire { .. } => read_acquired(value, sent_at).map(StoreResponse::Acquired),
            Self::OfSet(_) => {
                let response = match value {
                    Value::Array(responses) => responses.first()?,
                    of_each => of_each,
                };
                read_acquired(response, sent_at).map(StoreResponse::Acquired)
            }
            Self::Extension(_) => {
                read_extended(value, 1)?.first().copied().map(StoreResponse::Extended)
            }
            Self::Release(_) => read_released(value).map(StoreResponse::Released),
        }
    }
}

impl Subscriber {
    /// Discards the pushes received so far.
    fn forget_pushes(&mut self) {
        redis::cmd("PING").exec(&mut self.connection).expect("the connection stands");
        for _ in self.received.try_iter() {}
    }
}

fn in_ticks(left: Duration) -> u128 {
    left.as_nanos().div_ceil(TICK.as_nanos())
}
