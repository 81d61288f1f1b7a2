//! Grants and extensions that count once replicas have them.
//!
//! A task of the manager's thread extends the leases once more over a connection of its own, with a `WAIT` behind that. So the
//! server whose replicas are counted is known to have the locks, also if another one had granted them before a failover.
//! `WAIT` holds up what stands behind it on its connection; one serves all leases that have come by then.

use std::{
    pin::Pin,
    sync::{Arc, Weak},
    time::Duration,
};

use redis::{
    RedisError, Value,
    aio::{ConnectionLike as _, MultiplexedConnection},
};
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};

use super::{
    call::{Call, milliseconds, read_extended},
    connections::{ConfirmingConnection, Connections},
    failure::{describe, is_unknown_command},
    script::Scripts,
    sharding::Sharding,
    unexpected,
};
use crate::{
    protocol::messages::{Extended, Extension},
    types::error::{BackendError, BackendErrorKind},
    util::{clock::Instant, mutex::Mutex, signal::shielded},
};

pub(super) struct Replicas {
    /// The number of replicas that must have a lease.
    number: u32,
    sender: mpsc::UnboundedSender<Confirmation>,
    /// Until the task begins.
    receiver: Mutex<Option<mpsc::UnboundedReceiver<Confirmation>>>,
    /// Why the last confirmation failed, if it did: callers that have no answer in time are told.
    failure: Arc<Mutex<Option<BackendError>>>,
}

/// Leases that wait for the replicas.
struct Confirmation {
    leases: Vec<Extension>,
    /// When the primary was asked for them: they last no longer for being confirmed.
    sent_at: Instant,
    answer: oneshot::Sender<Confirmed>,
}

impl Confirmation {
    /// The leases, with what is left of their time.
    fn left(&self) -> impl Iterator<Item = Extension> {
        self.leases.iter().map(|lease| {
            let expire = (self.sent_at + lease.expire) - Instant::now();
            Extension { expire: expire.max(Duration::from_millis(1)), ..lease.clone() }
        })
    }
}

type Confirmed = Result<Vec<Extended>, BackendError>;

impl Replicas {
    /// `None` if no replica has to have a lease.
    pub(super) fn new(number: u32) -> Option<Self> {
        let (sender, receiver) = mpsc::unbounded_channel();
        (number > 0).then(|| Self {
            number,
            sender,
            receiver: Mutex::new(Some(receiver)),
            failure: Arc::default(),
        })
    }

    /// Waits until enough replicas have the leases. Returns which of them the server has.
    pub(super) async fn confirm(
        &self,
        connections: &Arc<Connections>,
        leases: Vec<Extension>,
        sent_at: Instant,
        give_up: Instant,
    ) -> Confirmed {
        if let Some(runtime) = connections.driver.handle()
            && let Some(receiver) = self.receiver.lock().take()
        {
            let failure = Arc::clone(&self.failure);
            runtime.spawn(run(self.number, receiver, Arc::downgrade(connections), failure));
        }
        let (answer, mut confirmed) = oneshot::channel();
        // Without its thread the manager has ended, and the answer does not come.
        let _ = self.sender.send(Confirmation { leases, sent_at, answer });
        match connections.driver.within(give_up, shielded(Pin::new(&mut confirmed))).await {
            Some(Ok(confirmed)) => confirmed,
            _ => Err(self.failure.lock().clone().unwrap_or_else(silent)),
        }
    }
}

async fn run(
    number: u32,
    mut receiver: mpsc::UnboundedReceiver<Confirmation>,
    connections: Weak<Connections>,
    failure: Arc<Mutex<Option<BackendError>>>,
) {
    let scripts = Scripts::new();
    let mut open = None;
    while let Some(first) = receiver.recv().await {
        let mut waiting = vec![first];
        while let Ok(next) = receiver.try_recv() {
            waiting.push(next);
        }
        // The callers of others have given up.
        waiting.retain(|confirmation| !confirmation.answer.is_closed());
        let Some(connections) = connections.upgrade() else { return };
        let leases: Vec<_> = waiting.iter().flat_map(Confirmation::left).collect();
        let confirmed = confirm(&connections, &mut open, &scripts, leases, number).await;
        *failure.lock() = confirmed.as_ref().err().cloned();
        let mut confirmed = confirmed.map(Vec::into_iter);
        for Confirmation { leases, answer, .. } in waiting {
            let of_these = match &mut confirmed {
                Ok(confirmed) => Ok(confirmed.take(leases.len()).collect()),
                Err(error) => Err(error.clone()),
            };
            let _ = answer.send(of_these);
        }
    }
}

/// Asks over the connection that is open. If it was closed meanwhile, over another one.
async fn confirm(
    connections: &Arc<Connections>,
    open: &mut Option<ConfirmingConnection>,
    scripts: &Scripts,
    leases: Vec<Extension>,
    number: u32,
) -> Confirmed {
    let attempt = connections.settings.attempt;
    let usable = open.take().filter(ConfirmingConnection::is_of_use);
    let mut ask = async |mut connection: ConfirmingConnection| {
        let asking = ask(
            &mut connection.multiplexed,
            scripts,
            &connections.sharding,
            &leases,
            number,
            attempt,
        );
        let answer = timeout(attempt, asking).await.unwrap_or_else(|_| Err(silent()));
        // One that is mute, or leads to a server without replicas, is replaced.
        if answer.as_ref().map_or_else(|error| !error.is_transient(), |_| true) {
            *open = Some(connection);
        }
        answer
    };
    if let Some(connection) = usable {
        match ask(connection).await {
            Err(error) if error.kind() == BackendErrorKind::Unreachable => {}
            answer => return answer,
        }
    }
    ask(connections.open_confirming().await?).await
}

async fn ask(
    connection: &mut MultiplexedConnection,
    scripts: &Scripts,
    sharding: &Sharding,
    leases: &[Extension],
    number: u32,
    attempt: Duration,
) -> Confirmed {
    let batches = leases.chunks(sharding.leases_per_script());
    let mut commands = redis::pipe();
    for batch in batches.clone() {
        if let Some(command) = Call::extend(scripts, batch).in_full() {
            commands.add_command(command);
        }
    }
    // Half an attempt: the answer arrives before the callers give up.
    commands.cmd("WAIT").arg(number).arg(milliseconds(attempt / 2));
    let answers = connection.req_packed_commands(&commands, 0, commands.len()).await;
    let mut answers = answers.map_err(describe)?.into_iter();
    let mut next = || answers.next().unwrap_or(Value::Nil).extract_error();
    let mut kept = Vec::new();
    for batch in batches {
        let value = next().inspect_err(|error| sharding.note_error(error)).map_err(describe)?;
        kept.extend(read_extended(&value, batch.len()).ok_or_else(|| unexpected(&value))?);
    }
    match next().map_err(of_wait)? {
        Value::Int(found) if found >= i64::from(number) => Ok(kept),
        Value::Int(found) => {
            let message =
                format!("only {found} of {number} replicas acknowledged the lock in time");
            Err(BackendError::new(BackendErrorKind::Unavailable, message))
        }
        other => Err(unexpected(&other)),
    }
}

/// A server that has become a replica refuses `WAIT`, in words that have no code.
fn of_wait(error: RedisError) -> BackendError {
    let is_unknown = is_unknown_command(&error);
    let described = describe(error);
    if is_unknown || described.kind() == BackendErrorKind::Denied {
        return described;
    }
    let message = format!("waiting for the replicas failed: {described}");
    BackendError::new(BackendErrorKind::Unavailable, message)
}

fn silent() -> BackendError {
    BackendError::new(BackendErrorKind::Timeout, "the server and its replicas did not respond")
}
