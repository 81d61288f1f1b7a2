use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use hyper::Method;
use rand::RngExt;
use tokio::sync::Barrier;

use crate::client::{Client, ClientError, Response};
use crate::domain::UserId;

/// What a client can do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Operation {
    Race,
    List,
    Book,
    Cancel,
}

/// The slots, and their owners according to the service's responses. A booking counts from its
/// response, and a cancellation from its request. So if a slot has two owners, the service really
/// confirmed both at once.
#[derive(Debug)]
pub(super) struct Slots {
    pub(super) ids: Vec<String>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    owners: Vec<Option<UserId>>,
    /// Whether a request for the slot got no response, which leaves its owner unknown.
    open: Vec<bool>,
    double: Vec<String>,
}

impl Slots {
    pub(super) fn new(ids: Vec<String>) -> Self {
        let state = State {
            owners: vec![None; ids.len()],
            open: vec![false; ids.len()],
            double: Vec::new(),
        };
        Self { ids, state: Mutex::new(state) }
    }

    fn state(&self) -> std::sync::MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn booked(&self, slot: usize, user: UserId) {
        let mut state = self.state();
        if let Some(other) = state.owners[slot].replace(user)
            && other != user
            && !state.open[slot]
        {
            let id = &self.ids[slot];
            state.double.push(format!("{id} was booked for {user} while {other} had it"));
        }
    }

    fn cancelling(&self, slot: usize) {
        self.state().owners[slot] = None;
    }

    fn left_open(&self, slot: usize) {
        self.state().open[slot] = true;
    }

    /// Each slot, the last client whose booking was confirmed, and whether the owner is uncertain.
    pub(super) fn confirmed_owners(&self) -> Vec<(String, Option<UserId>, bool)> {
        let state = self.state();
        let all = self.ids.iter().zip(&state.owners).zip(&state.open);
        all.map(|((id, owner), open)| (id.clone(), *owner, *open)).collect()
    }

    /// Slots with two owners at once.
    pub(super) fn double(&self) -> Vec<String> {
        self.state().double.clone()
    }
}

/// A client, and the responses that it received.
pub(super) struct Booker {
    number: usize,
    pub(super) user: UserId,
    pub(super) token: String,
    address: SocketAddr,
    connection: Option<Client>,
    /// The slot that it got in the race.
    pub(super) won: Option<usize>,
    /// The operation, status (0 for no response) and latency in microseconds of each request.
    pub(super) responses: Vec<(Operation, u16, u64)>,
}

impl Booker {
    pub(super) fn new(number: usize, user: UserId, token: String, address: SocketAddr) -> Self {
        Self { number, user, token, address, connection: None, won: None, responses: Vec::new() }
    }

    pub(super) async fn work(
        mut self,
        slots: Arc<Slots>,
        barrier: Arc<Barrier>,
        seconds: u16,
    ) -> Self {
        self.connection = Client::connect(self.address).await.ok();
        barrier.wait().await;
        self.race(&slots).await;
        barrier.wait().await;
        let end = Instant::now() + Duration::from_secs(seconds.into());
        if let Some(slot) = self.won.filter(|_| seconds > 0) {
            self.cancel(&slots, slot).await;
        }
        while Instant::now() < end {
            self.step(&slots).await;
        }
        self
    }

    /// Retries booking one slot until the service confirms or definitely refuses it.
    async fn race(&mut self, slots: &Slots) {
        let slot = self.number % slots.ids.len();
        loop {
            match self.book(Operation::Race, slots, slot).await {
                200 | 201 => {
                    self.won = Some(slot);
                    return;
                }
                409 => return,
                // Another client is booking the slot, or a server is down. Retry after a random
                // delay.
                _ => {
                    let pause = rand::rng().random_range(50..1000);
                    tokio::time::sleep(Duration::from_millis(pause)).await;
                }
            }
        }
    }

    /// Lists the slots, books one, and cancels the booking if it succeeded.
    async fn step(&mut self, slots: &Slots) {
        self.call(Operation::List, Method::GET, "/slots?limit=50").await;
        let slot = rand::rng().random_range(0..slots.ids.len());
        if matches!(self.book(Operation::Book, slots, slot).await, 200 | 201) {
            self.cancel(slots, slot).await;
        }
    }

    async fn book(&mut self, operation: Operation, slots: &Slots, slot: usize) -> u16 {
        let path = format!("/slots/{}/book", slots.ids[slot]);
        let status = self.call(operation, Method::POST, &path).await;
        match status {
            200 | 201 => slots.booked(slot, self.user),
            0 | 500.. => slots.left_open(slot),
            _ => {}
        }
        status
    }

    async fn cancel(&mut self, slots: &Slots, slot: usize) {
        slots.cancelling(slot);
        let path = format!("/slots/{}/booking", slots.ids[slot]);
        if self.call(Operation::Cancel, Method::DELETE, &path).await != 200 {
            slots.left_open(slot);
        }
    }

    async fn call(&mut self, operation: Operation, method: Method, path: &str) -> u16 {
        let began = Instant::now();
        let status = match self.try_call(method, path).await {
            Ok(response) => response.status.as_u16(),
            Err(_) => {
                self.connection = None;
                0
            }
        };
        let took = u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.responses.push((operation, status, took));
        status
    }

    async fn try_call(&mut self, method: Method, path: &str) -> Result<Response, ClientError> {
        let connection = match &mut self.connection {
            Some(connection) => connection,
            none => none.insert(Client::connect(self.address).await?),
        };
        connection.call(method, path, Some(&self.token), None).await
    }
}
