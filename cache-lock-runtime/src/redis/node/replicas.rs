//! Confirms that replicas have a grant or an extension.
//!
//! `WAIT` holds up everything behind it on its connection, so a task on the driver uses a
//! connection of its own. It extends the leases once more before the `WAIT`: that shows that the
//! server whose replicas are counted has the locks, even if another server granted them before a
//! failover. One `WAIT` serves all leases that have queued by then.

use std::{
    iter,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use redis::{RedisError, Value, cmd};
use tokio::{sync::mpsc, time::timeout};

use super::{
    backoff::ReconnectBackoff,
    connection::Connection,
    failure::{describe, is_unknown_command, names_no_script, unexpected},
    script_texts::{ScriptTexts, Text},
    server::{Server, Session},
};
use crate::{
    driver::Driver,
    protocol::messages::{Extended, Extension},
    redis::wire::{
        call::{Call, milliseconds},
        reply::read_extended,
    },
    types::error::{BackendError, BackendErrorKind},
    util::{clock::Instant, mutex::Mutex, slot::Slot},
};

pub(super) struct Replicas {
    /// Set when the task starts.
    queue: OnceLock<mpsc::UnboundedSender<Confirmation>>,
    /// Why the last confirmation failed, for callers that time out.
    failure: Arc<Mutex<Option<BackendError>>>,
    is_suspect: Arc<AtomicBool>,
}

struct Confirmation {
    leases: Vec<Extension>,
    /// The node is importing their slot.
    is_asking: bool,
    /// When the request to be confirmed was sent. The confirmation does not lengthen the leases.
    sent_at: Instant,
    result: Weak<Slot<Confirmed>>,
}

impl Confirmation {
    fn remaining(&self) -> impl Iterator<Item = Extension> {
        self.leases.iter().map(|lease| {
            let expire = (self.sent_at + lease.expire) - Instant::now();
            Extension { expire: expire.max(Duration::from_millis(1)), ..lease.clone() }
        })
    }
}

type Confirmed = Result<Vec<Extended>, BackendError>;

impl Replicas {
    /// `None` if no replica has to confirm anything.
    pub(super) fn new(number: u32) -> Option<Self> {
        (number > 0).then(|| Self {
            queue: OnceLock::new(),
            failure: Arc::default(),
            is_suspect: Arc::default(),
        })
    }

    /// The link's connection has ended or gone silent, so the one for `WAIT` may be dead too.
    pub(super) fn suspect_connection(&self) {
        self.is_suspect.store(true, Relaxed);
    }

    /// Waits until enough replicas have the leases. Returns which of the leases the server has.
    pub(super) async fn confirm(
        &self,
        server: &Arc<Server>,
        driver: &Driver,
        leases: Vec<Extension>,
        is_asking: bool,
        sent_at: Instant,
        give_up: Instant,
    ) -> Confirmed {
        let queue = self.queue.get_or_init(|| {
            let (sender, receiver) = mpsc::unbounded_channel();
            let task = Confirmer {
                server: Arc::clone(server),
                open: None,
                failure: Arc::clone(&self.failure),
                is_suspect: Arc::clone(&self.is_suspect),
                backoff: ReconnectBackoff::new(),
            };
            driver.spawn_background(task.run(receiver));
            sender
        });

        let result = Arc::new(Slot::default());
        let _ = queue.send(Confirmation {
            leases,
            is_asking,
            sent_at,
            result: Arc::downgrade(&result),
        });

        let confirmed = driver.within(give_up, result.take()).await;
        confirmed.unwrap_or_else(|| Err(self.failure.lock().clone().unwrap_or_else(silent)))
    }
}

/// The leases of one `WAIT`, and for each whether it needs `ASKING`.
struct Leases {
    leases: Vec<Extension>,
    asking: Vec<bool>,
}

impl Leases {
    /// Splits the leases into scripts of at most `keys` keys each. In a cluster, `keys` is 1.
    fn batches(&self, keys: usize) -> Vec<(&[Extension], bool)> {
        let by_key = self.leases.chunk_by(|one, next| one.key == next.key);
        let leases_per_key: Vec<_> = by_key.map(<[_]>::len).collect();

        let mut batches = Vec::with_capacity(leases_per_key.len().div_ceil(keys));
        let mut start = 0;
        for counts in leases_per_key.chunks(keys) {
            let end = start + counts.iter().sum::<usize>();
            batches.push((&self.leases[start..end], self.asking[start]));
            start = end;
        }

        batches
    }
}

fn unless_redirected(confirmed: Vec<Extended>) -> Confirmed {
    if confirmed.contains(&Extended::Unconfirmed) {
        let message = "the lock's slot has moved before the replicas confirmed it";
        return Err(BackendError::new(BackendErrorKind::Unavailable, message));
    }
    Ok(confirmed)
}

struct Confirmer {
    server: Arc<Server>,
    /// The connection, and when it has to be replaced since its credentials expire.
    open: Option<(Session, Instant)>,
    failure: Arc<Mutex<Option<BackendError>>>,
    is_suspect: Arc<AtomicBool>,
    backoff: ReconnectBackoff,
}

impl Confirmer {
    async fn run(mut self, mut queue: mpsc::UnboundedReceiver<Confirmation>) {
        while let Some(first) = queue.recv().await {
            let queued = iter::once(first).chain(iter::from_fn(|| queue.try_recv().ok()));
            let mut waiting: Vec<_> = queued.filter(|one| one.result.strong_count() > 0).collect();
            // Each script rewrites the record of all permits of a key, so they have to be adjacent.
            waiting.sort_by_cached_key(|one| one.leases.first().map(|lease| lease.key.clone()));

            let leases: Vec<_> = waiting.iter().flat_map(Confirmation::remaining).collect();
            let asking = waiting
                .iter()
                .flat_map(|one| iter::repeat_n(one.is_asking, one.leases.len()))
                .collect();

            let confirmed = self.confirm(&Leases { leases, asking }).await;
            if let Err(error) = &confirmed {
                self.backoff.note_failure(Instant::now(), error);
            }
            *self.failure.lock() = confirmed.as_ref().err().cloned();

            let mut confirmed = confirmed.map(Vec::into_iter);
            for Confirmation { leases, result, .. } in waiting {
                let of_these = match &mut confirmed {
                    Ok(confirmed) => unless_redirected(confirmed.take(leases.len()).collect()),
                    Err(error) => Err(error.clone()),
                };
                if let Some(result) = result.upgrade() {
                    result.put(of_these);
                }
            }
        }
    }

    /// Uses the open connection, or a new one if that was closed meanwhile.
    async fn confirm(&mut self, leases: &Leases) -> Confirmed {
        // The old connection stays if the server does not accept a new one soon. A longer wait
        // would leave the confirmation too little time, and a shorter one keeps more dead
        // connections.
        let is_suspect = self.is_suspect.swap(false, Relaxed) && self.open.is_some();
        if is_suspect
            && let Ok(Ok(new)) =
                timeout(self.server.settings.attempt / 2, connect(&self.server)).await
        {
            self.open = Some(new);
        }

        let is_usable = |(session, until): &(Session, Instant)| {
            Instant::now() < *until && !self.server.has_moved(&session.address)
        };
        if let Some(open) = self.open.take().filter(is_usable) {
            match self.confirm_over(open, leases).await {
                Err(error) if error.kind() == BackendErrorKind::Unreachable => {}
                confirmed => return confirmed,
            }
        }

        self.backoff.wait().await;
        let new = connect(&self.server).await?;
        self.confirm_over(new, leases).await
    }

    async fn confirm_over(&mut self, mut open: (Session, Instant), leases: &Leases) -> Confirmed {
        let server = &*self.server;
        let session = &mut open.0;
        let waiting = extend_and_wait(server, &mut session.connection, leases);
        let confirmed = timeout(server.settings.attempt, waiting).await.map_err(|_| silent())??;

        // The old primary's replicas may not know of the failover yet.
        if server.has_moved(&session.address) {
            let message = "the server is no longer the primary";
            return Err(BackendError::new(BackendErrorKind::Unavailable, message));
        }

        // After an error the connection is dropped, since it may have unread replies or lead to a
        // server without replicas.
        self.open = Some(open);
        Ok(confirmed)
    }
}

async fn connect(server: &Server) -> Result<(Session, Instant), BackendError> {
    let session = server.connect().await?;
    let until = session.renewal.map_or(Instant::FAR, |time| Instant::now() + time);

    Ok((session, until))
}

/// After `NOSCRIPT`, the `WAIT` is repeated too. It covers only the writes before it, and without
/// those some servers report a frozen replica as up to date.
async fn extend_and_wait(
    server: &Server,
    connection: &mut Connection,
    leases: &Leases,
) -> Confirmed {
    // One text may not suffice, since its script may have been redirected, or have gone to another
    // shard.
    let rounds: &[_] = match server.capabilities.lacks_evalsha.load(Relaxed) {
        true => &[Text::Always],
        false => &[Text::Never, Text::UnlessInFlight, Text::Always],
    };

    for text in rounds {
        if let Some(kept) = try_round(server, connection, leases, *text).await? {
            return Ok(kept);
        }
    }
    Err(BackendError::unconfirmed())
}

/// Returns `None` if the server did not know the script.
async fn try_round(
    server: &Server,
    connection: &mut Connection,
    leases: &Leases,
    text: Text,
) -> Result<Option<Vec<Extended>>, BackendError> {
    let sharding = &server.capabilities.sharding;
    let number = server.settings.replicas;
    let batches = leases.batches(sharding.leases_per_script());

    let mut texts = ScriptTexts::default();
    for (batch, is_asking) in &batches {
        if *is_asking {
            connection.send(&cmd("ASKING"));
        }

        texts.send(connection, &Call::extend(batch), text);
    }
    // Half an attempt, so that the reply arrives before the callers give up.
    connection.send(cmd("WAIT").arg(number).arg(milliseconds(server.settings.attempt / 2)));

    let mut kept = Vec::new();
    let mut lacks_script = false;
    for (batch, is_asking) in batches {
        if is_asking {
            connection.reply().await.map_err(describe)?;
        }

        let reply = connection.reply().await;
        if let Err(error) = &reply {
            sharding.note_error(error);
            if names_no_script(error) && text != Text::Always {
                lacks_script = true;
                continue;
            }
            if matches!(error.code(), Some("MOVED" | "ASK")) {
                kept.extend(iter::repeat_n(Extended::Unconfirmed, batch.len()));
                continue;
            }
        }

        let value = reply.map_err(describe)?;
        let extended = read_extended(&value, batch.len()).ok_or_else(|| unexpected(&value))?;
        kept.extend(extended);
    }

    match connection.reply().await.map_err(of_wait)? {
        Value::Int(found) if found >= i64::from(number) => Ok((!lacks_script).then_some(kept)),
        Value::Int(found) => {
            let message =
                format!("only {found} of {number} replicas acknowledged the lock in time");
            Err(BackendError::new(BackendErrorKind::Unavailable, message))
        }
        other => Err(unexpected(&other)),
    }
}

/// A server that has become a replica refuses `WAIT` with an error that has no code.
fn of_wait(error: RedisError) -> BackendError {
    let is_unknown = is_unknown_command(&error);
    let described = describe(error);
    if is_unknown
        || matches!(described.kind(), BackendErrorKind::Denied | BackendErrorKind::Unreachable)
    {
        return described;
    }

    let message = format!("waiting for the replicas failed: {described}");
    BackendError::new(BackendErrorKind::Unavailable, message)
}

fn silent() -> BackendError {
    BackendError::new(BackendErrorKind::Timeout, "the server and its replicas did not respond")
}
