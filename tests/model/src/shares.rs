//! A model of readers and permits beside writers, on one key.
//!
//! Each client stands for one owner token. A request may be executed at any later time, or never,
//! and a client may stop at any point. Replies arrive immediately: a lease counts from the send
//! time, so a later reply would only shorten a section.

use std::collections::{BTreeMap, BTreeSet};

use stateright::{Model, Property};

/// The number of permits.
const PERMITS: usize = 2;
/// How many ticks a grant waits for its claim.
const CLAIM: u8 = 1;
/// How many ticks a bar lasts.
const BAR: u8 = 1;

/// The property that a writer's section overlaps no other section.
pub const WRITER_IS_ALONE: &str = "no writer runs beside another holder";
/// The property that at most two permits are held, and never beside a reader or writer.
pub const PERMITS_ARE_BOUNDED: &str = "permits stay within their bound";
/// The property that no bar is set for a writer whose process was killed.
pub const BARS_ARE_FOR_THE_LIVING: &str = "no bar begins for a killed writer";
/// The property that silent clients get grants in one tick at most, and use up at most one bar
/// in a row.
pub const SILENCE_STALLS_ONCE: &str = "silent waiters stall the key once";

/// The kind of access that a client requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    /// Exclusive access.
    Writer,
    /// Access that is shared with any number of readers.
    Reader,
    /// One of two permits.
    Permit,
}

/// A deliberate violation of the protocol, for which the checker must find a counterexample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrokenRule {
    /// The record expires with the share that was written last.
    ShortShareEndsTheRecord,
    /// An extension recreates a share that has expired.
    ExtensionRevives,
    /// A writer takes a barred record that still has shares.
    WriterTakesBarredRecord,
    /// A release admits waiters without counting them.
    AdmissionIgnoresTheBound,
    /// A reader that joins its process's share gets a full lease.
    LocalReaderGetsFullLease,
    /// A request bars the record for the next writer without checking that it listens.
    BarForAnyWriter,
    /// The waiting list is not reset after a grant has expired.
    ExpiredGrantIsIgnored,
    /// After a bar has expired, only its writer leaves the waiting list.
    ExpiredBarIsIgnored,
}

/// The configuration.
#[derive(Clone, Debug)]
pub struct SharesModel {
    /// The role of each client, and the length of its lease in ticks.
    pub clients: Vec<(Role, u8)>,
    /// How many clients go silent together while they wait, counted from the first one.
    pub silent: usize,
    /// The last tick.
    pub ticks: u8,
    /// The rule to break.
    pub broken: Option<BrokenRule>,
}

/// The server and all clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct SharesState {
    now: u8,
    /// The tick at which each client's entry expires. An exclusive record has one entry.
    record: BTreeMap<usize, u8>,
    /// The tick at which the bar expires, and the writer that it is for.
    bar: Option<(u8, usize)>,
    waiting: Vec<usize>,
    /// The members ahead of `waiting` that have not claimed their grants.
    unclaimed: BTreeSet<usize>,
    /// The writer of an expired bar, whom the record still names.
    late_writer: Option<usize>,
    clients: Vec<Client>,
    /// The ticks at which a silent client got a grant.
    wasted_grants: BTreeSet<u8>,
    /// How many bars of silent writers have expired since a live writer set one, or the record expired.
    wasted_bars: u8,
    has_barred_for_the_dead: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Client {
    /// A section runs until this tick.
    valid_until: u8,
    /// The request in flight, and the tick at which it was sent.
    request: Option<(Request, u8)>,
    has_acquired: bool,
    has_released: bool,
    is_killed: bool,
    is_silent: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Request {
    Acquire,
    Extend,
}

/// One step. Its number is the index of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SharesAction {
    /// Time passes.
    Tick,
    /// A client requests the key, claims a grant, or extends its lease.
    Send(usize),
    /// The server executes a client's request.
    Execute(usize),
    /// Another reader of the same process joins a share without a request.
    Join(usize),
    /// A client ends its lease or its wait.
    Release(usize),
    /// The process of a waiting writer is killed, and its token stays on the list.
    Kill(usize),
    /// Waiting clients stop responding, but stay subscribed.
    Silence,
}

impl SharesModel {
    fn role(&self, client: usize) -> Role {
        self.clients[client].0
    }

    fn breaks(&self, rule: BrokenRule) -> bool {
        self.broken == Some(rule)
    }

    fn running(&self, state: &SharesState) -> Vec<Role> {
        let clients = state.clients.iter().enumerate();
        clients
            .filter(|(_, one)| state.now < one.valid_until)
            .map(|(at, _)| self.role(at))
            .collect()
    }

    fn fits(&self, state: &SharesState, client: usize) -> bool {
        let role = self.role(client);
        let is_alike = state.record.keys().all(|holder| self.role(*holder) == role);

        match role {
            Role::Writer => {
                state.record.is_empty()
                    || self.breaks(BrokenRule::WriterTakesBarredRecord) && state.bar.is_some()
            }
            Role::Reader => state.bar.is_none() && is_alike,
            Role::Permit => state.bar.is_none() && is_alike && state.record.len() < PERMITS,
        }
    }

    fn has_shares(&self, state: &SharesState) -> bool {
        state.record.keys().any(|holder| self.role(*holder) != Role::Writer)
    }

    fn put(&self, state: &mut SharesState, client: usize, end: u8) {
        if self.role(client) == Role::Writer {
            state.record.clear();
            state.bar = None;
        }

        state.waiting.retain(|waiter| *waiter != client);
        state.unclaimed.remove(&client);
        state.record.insert(client, end);

        if self.breaks(BrokenRule::ShortShareEndsTheRecord) {
            for other in state.record.values_mut() {
                *other = end.min(*other);
            }
        }
    }

    fn grant(&self, state: &mut SharesState, client: usize) {
        self.put(state, client, state.now + CLAIM);

        if !state.waiting.is_empty() {
            state.unclaimed.insert(client);
        }
        if state.clients[client].is_silent {
            state.wasted_grants.insert(state.now);
        }
    }

    /// Returns false, and changes nothing, unless a grant has expired. A client may retry at any
    /// time, so the model needs no push.
    fn reset_list(&self, state: &mut SharesState) -> bool {
        let has_expired = state.unclaimed.iter().any(|client| !state.record.contains_key(client));
        if !has_expired || self.breaks(BrokenRule::ExpiredGrantIsIgnored) {
            return false;
        }

        state.waiting.clear();
        state.unclaimed.clear();
        true
    }

    /// Grants shares to the first waiters that fit, and bars the record for a writer that is next.
    fn admit(&self, state: &mut SharesState) {
        if state.bar.is_some() || !self.has_shares(state) {
            return;
        }

        match state.late_writer.take() {
            Some(writer) if self.breaks(BrokenRule::ExpiredBarIsIgnored) => {
                state.waiting.retain(|waiter| *waiter != writer);
            }
            Some(_) => {
                state.waiting.clear();
                state.unclaimed.clear();
            }
            None => {}
        }

        while let Some(&first) = state.waiting.first() {
            let is_writer = self.role(first) == Role::Writer;
            let fits = self.fits(state, first) || self.breaks(BrokenRule::AdmissionIgnoresTheBound);
            if !is_writer && !fits {
                return;
            }
            if self.reset_list(state) {
                return;
            }

            let is_killed = state.clients[first].is_killed;
            if !is_writer {
                self.grant(state, first);
            } else if is_killed && !self.breaks(BrokenRule::BarForAnyWriter) {
                state.waiting.remove(0);
            } else {
                state.bar = Some((state.now + BAR, first));
                state.has_barred_for_the_dead |= is_killed;
                return;
            }
        }
    }

    /// Returns whether the client holds the lock or a share afterwards.
    fn execute(&self, state: &mut SharesState, client: usize, request: Request) -> bool {
        let end = state.now + self.clients[client].1;
        let own = state.record.get(&client).copied();

        match request {
            Request::Extend if own.is_some() || self.breaks(BrokenRule::ExtensionRevives) => {
                self.put(state, client, end.max(own.unwrap_or(0)));
                true
            }
            Request::Extend => false,
            Request::Acquire if own.is_some() || self.fits(state, client) => {
                self.put(state, client, end);
                if self.role(client) == Role::Writer {
                    self.reset_list(state);
                }
                self.admit(state);
                true
            }
            Request::Acquire => {
                if self.role(client) == Role::Writer && self.has_shares(state) {
                    // The record no longer names the silent writer, who may get one more bar.
                    state.late_writer = None;
                    state.wasted_bars = 0;
                    state.bar = Some((state.now + BAR, client));
                }

                state.unclaimed.remove(&client);
                if !state.waiting.contains(&client) {
                    state.waiting.push(client);
                }
                false
            }
        }
    }

    fn release(&self, state: &mut SharesState, client: usize) {
        state.record.remove(&client);
        state.waiting.retain(|waiter| *waiter != client);
        state.bar.take_if(|(_, writer)| *writer == client);
        state.late_writer.take_if(|writer| *writer == client);
        state.unclaimed.remove(&client);

        if state.record.is_empty() {
            state.late_writer = None;
            self.reset_list(state);
        }

        match state.waiting.first() {
            Some(&first) if state.record.is_empty() => {
                state.bar = None;
                self.grant(state, first);
            }
            _ => self.admit(state),
        }
    }
}

fn tick(state: &mut SharesState) {
    state.now += 1;
    state.record.retain(|_, end| *end > state.now);

    if let Some((_, writer)) = state.bar.take_if(|(end, _)| *end <= state.now) {
        state.late_writer = Some(writer);
        if state.clients[writer].is_silent {
            state.wasted_bars += 1;
        }
    }

    if state.record.is_empty() {
        state.late_writer = None;
        state.wasted_bars = 0;
    }
}

impl Model for SharesModel {
    type State = SharesState;
    type Action = SharesAction;

    fn init_states(&self) -> Vec<SharesState> {
        let clients = vec![Client::default(); self.clients.len()];
        vec![SharesState { clients, ..SharesState::default() }]
    }

    fn actions(&self, state: &SharesState, actions: &mut Vec<SharesAction>) {
        // A stall does not depend on late requests, which would multiply the states.
        let sender = state.clients.iter().position(|client| client.request.is_some());
        if self.silent > 0
            && let Some(at) = sender
        {
            actions.push(SharesAction::Execute(at));
            return;
        }

        if state.now < self.ticks {
            actions.push(SharesAction::Tick);
        }
        if self.silent > 0 && (0..self.silent).all(|at| state.waiting.contains(&at)) {
            actions.push(SharesAction::Silence);
        }

        for (at, client) in state.clients.iter().enumerate() {
            if client.is_killed || client.is_silent {
                continue;
            }

            if self.role(at) == Role::Writer
                && client.request.is_none()
                && state.waiting.contains(&at)
            {
                actions.push(SharesAction::Kill(at));
            }

            let runs = state.now < client.valid_until;
            if client.request.is_some() {
                actions.push(SharesAction::Execute(at));
            } else if runs || !client.has_acquired && !client.has_released {
                actions.push(SharesAction::Send(at));
            }

            if runs && self.role(at) == Role::Reader {
                actions.push(SharesAction::Join(at));
            }
            if !client.has_released {
                actions.push(SharesAction::Release(at));
            }
        }
    }

    fn next_state(&self, state: &SharesState, action: SharesAction) -> Option<SharesState> {
        let mut state = state.clone();
        let now = state.now;

        match action {
            SharesAction::Tick => tick(&mut state),
            SharesAction::Send(at) => {
                let client = &mut state.clients[at];
                let request = if client.has_acquired { Request::Extend } else { Request::Acquire };
                client.request = Some((request, now));
            }
            SharesAction::Execute(at) => {
                let (request, sent) = state.clients[at].request.take()?;
                let has_key = self.execute(&mut state, at, request);

                let client = &mut state.clients[at];
                // An extension does not revive an expired lease.
                let counts = request == Request::Acquire || now < client.valid_until;
                if has_key && counts && !client.has_released {
                    client.valid_until = client.valid_until.max(sent + self.clients[at].1);
                    client.has_acquired = true;
                }
            }
            SharesAction::Join(at) => {
                let client = &mut state.clients[at];
                let full = now + self.clients[at].1;
                let is_capped = !self.breaks(BrokenRule::LocalReaderGetsFullLease);
                let joined = if is_capped { full.min(client.valid_until) } else { full };
                client.valid_until = client.valid_until.max(joined);
            }
            SharesAction::Kill(at) => state.clients[at].is_killed = true,
            SharesAction::Silence => {
                for client in &mut state.clients[..self.silent] {
                    *client = Client { is_silent: true, ..Client::default() };
                }
            }
            SharesAction::Release(at) => {
                state.clients[at].valid_until = 0;
                state.clients[at].has_released = true;
                self.release(&mut state, at);
            }
        }

        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(WRITER_IS_ALONE, |model: &Self, state| {
                let running = model.running(state);
                running.len() < 2 || !running.contains(&Role::Writer)
            }),
            Property::always(PERMITS_ARE_BOUNDED, |model: &Self, state: &SharesState| {
                let running = model.running(state);
                let entries = state.record.keys().filter(|at| model.role(**at) == Role::Permit);
                let is_alike = running.iter().all(|role| *role == Role::Permit);
                entries.count() <= PERMITS
                    && (!running.contains(&Role::Permit) || is_alike && running.len() <= PERMITS)
            }),
            Property::always(BARS_ARE_FOR_THE_LIVING, |_, state: &SharesState| {
                !state.has_barred_for_the_dead
            }),
            Property::always(SILENCE_STALLS_ONCE, |_, state: &SharesState| {
                state.wasted_grants.len() <= 1 && state.wasted_bars <= 1
            }),
            Property::sometimes("two holders overlap", |model: &Self, state| {
                model.running(state).len() > 1
            }),
        ]
    }
}
