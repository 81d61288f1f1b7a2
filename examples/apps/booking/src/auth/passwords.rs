use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use argon2::password_hash;
use rand::Rng;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};

use super::hasher::Hasher;
use crate::client_address::network;
use crate::domain::Password;
use crate::metrics;
use crate::turns::{self, Turns};

/// A request that has waited this long for a turn fails with [`HashError::Busy`].
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);

/// The limit on concurrent hashes, regardless of the number of cores, since each retains a 19 MiB
/// buffer.
const MOST_AT_ONCE: usize = 16;

/// Hashes passwords on tokio's blocking threads.
///
/// A hash deliberately takes tens of milliseconds of CPU, so at most one runs per core: a flood of
/// logins must not exhaust memory or starve other requests.
///
/// Passwords queue in two lanes, and only the head of each lane waits for a turn. The lanes
/// therefore alternate while both are busy, and a flood in one leaves half of the cores to the
/// other. Each network has at most one place in a lane, however many passwords it sends.
#[derive(Debug, Clone)]
pub struct Passwords {
    turns: Arc<Semaphore>,
    networks: Arc<Turns<IpAddr>>,
    known: Arc<Mutex<()>>,
    strangers: Arc<Mutex<()>>,
    hasher: Arc<Hasher>,
    /// A dummy hash to verify against for an unknown user, so that the login takes just as long.
    dummy: Arc<str>,
}

/// The right to hash one password now.
#[derive(Debug)]
#[must_use]
pub struct Turn<'a> {
    passwords: &'a Passwords,
    network: turns::Turn<'a, IpAddr>,
    permit: OwnedSemaphorePermit,
}

/// Where a password waits for its turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lane {
    /// Logins from networks that their accounts know.
    Known,
    /// All other logins, and registrations.
    Strangers,
}

/// Why a password could not be hashed or verified.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HashError {
    /// Too many others are waiting.
    #[error("too many passwords are waiting to be hashed")]
    Busy,
    /// The stored hash cannot be parsed, or hashing failed.
    #[error("hashing failed: {0}")]
    Hash(#[from] password_hash::Error),
    /// The hashing thread panicked, or the runtime is shutting down.
    #[error("hashing ended early: {0}")]
    Ended(#[from] tokio::task::JoinError),
}

impl Passwords {
    /// Creates a hasher that runs at most `at_once` hashes concurrently, and never more than 16.
    ///
    /// # Errors
    /// [`HashError`], in theory.
    pub async fn new(at_once: usize) -> Result<Self, HashError> {
        let mut dummy = [0; 32];
        rand::rng().fill_bytes(&mut dummy);
        let hasher = Arc::new(Hasher::default());
        let first = hasher.clone();
        let dummy = tokio::task::spawn_blocking(move || first.hash(&dummy)).await??;
        let turns = Arc::new(Semaphore::new(at_once.clamp(1, MOST_AT_ONCE)));
        Ok(Self {
            turns,
            networks: Arc::default(),
            known: Arc::default(),
            strangers: Arc::default(),
            hasher,
            dummy: dummy.into(),
        })
    }

    /// Waits for a turn: with it, one password from this address can be hashed.
    ///
    /// # Errors
    /// [`HashError::Busy`] after 5 s.
    ///
    /// # Cancel safety
    /// A dropped call just leaves the queue.
    pub async fn turn(&self, lane: Lane, address: IpAddr) -> Result<Turn<'_>, HashError> {
        let lane = match lane {
            Lane::Known => &self.known,
            Lane::Strangers => &self.strangers,
        };
        let turn = async {
            let network = self.networks.take(network(address), QUEUE_TIMEOUT).await?;
            let _first = lane.lock().await;
            let permit = self.turns.clone().acquire_owned().await.ok()?;
            Some(Turn { passwords: self, network, permit })
        };
        tokio::time::timeout(QUEUE_TIMEOUT, turn).await.ok().flatten().ok_or(HashError::Busy)
    }

    /// Hashes a password for storage, in PHC format with its salt and parameters. The call queues
    /// in [`Lane::Strangers`].
    ///
    /// # Errors
    /// Those of [`turn`](Self::turn); [`HashError::Hash`], in theory.
    ///
    /// # Cancel safety
    /// A hash that has started runs to completion on its thread, and is discarded.
    pub async fn hash(&self, password: Password, address: IpAddr) -> Result<String, HashError> {
        let turn = self.turn(Lane::Strangers, address).await?;
        metrics::password_hashed();
        turn.work(move |hasher| hasher.hash(password.as_bytes())).await
    }
}

impl Turn<'_> {
    /// Whether one of the password's spellings matches `hash`. Without a hash it takes just as
    /// long, and returns false.
    ///
    /// # Errors
    /// [`HashError::Hash`] if `hash` is malformed.
    ///
    /// # Cancel safety
    /// That of [`Passwords::hash`].
    pub async fn verify(self, password: Password, hash: Option<String>) -> Result<bool, HashError> {
        let known = hash.is_some();
        let hash: Arc<str> = hash.map_or_else(|| self.passwords.dummy.clone(), Arc::from);
        password.spellings().for_each(|_| metrics::password_hashed());
        // All spellings are hashed, so that the time depends on the request alone.
        let any_matches = move |hasher: &Hasher| {
            let mut right = false;
            for text in password.spellings() {
                right |= hasher.verify(text.as_bytes(), &hash)?;
            }
            Ok(right)
        };
        let right = self.work(any_matches).await?;
        Ok(right && known)
    }

    async fn work<T: Send + 'static>(
        self,
        work: impl FnOnce(&Hasher) -> Result<T, password_hash::Error> + Send + 'static,
    ) -> Result<T, HashError> {
        let Self { passwords, network: _network, permit } = self;
        // The thread owns the permit, so the turn lasts until the work ends, even if the caller is
        // dropped.
        let hasher = passwords.hasher.clone();
        let work = move || {
            let _permit = permit;
            work(&hasher)
        };
        Ok(tokio::task::spawn_blocking(work).await??)
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;
    use std::sync::{Arc, Mutex, mpsc};

    use metrics_exporter_prometheus::PrometheusBuilder;
    use tokio::task::{JoinSet, yield_now};

    use super::{Lane, Password, Passwords};

    const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    fn attempt(text: &str) -> Password {
        Password::attempt(text)
    }

    #[tokio::test]
    async fn only_the_right_password_verifies_and_an_unknown_user_costs_the_same() {
        let recorder = PrometheusBuilder::new().build_recorder();
        let _recorded = ::metrics::set_default_local_recorder(&recorder);
        let numbers = recorder.handle();
        let hashed = |count: u8| {
            numbers.render().contains(&format!("booking_passwords_hashed_total {count}\n"))
        };
        let passwords = Passwords::new(1).await.expect("it hashes");
        let hash = passwords.hash(attempt("correct horse"), HERE).await.expect("it hashes");
        assert!(hash.starts_with("$argon2id$v=19$m=19456,t=2,p=1$"), "{hash}");
        let verify = async |text, hash| {
            let turn = passwords.turn(Lane::Known, HERE).await.expect("nobody else waits");
            turn.verify(attempt(text), hash).await.ok()
        };
        assert_eq!(verify("correct horse", Some(hash.clone())).await, Some(true));
        assert_eq!(verify("correct hors", Some(hash)).await, Some(false));
        assert!(hashed(3), "{}", numbers.render());
        assert_eq!(verify("correct horse", None).await, Some(false));
        assert!(hashed(4), "an unknown user has a hash to compare with, too");
    }

    #[tokio::test]
    async fn two_lanes_take_turns_however_many_wait_in_one() {
        for (crowded, other) in [(Lane::Strangers, Lane::Known), (Lane::Known, Lane::Strangers)] {
            let passwords = Passwords::new(1).await.expect("it hashes");
            let order = Arc::new(Mutex::new(Vec::new()));
            let (end, ended) = mpsc::channel::<()>();
            let mut waiting = JoinSet::new();
            let first = passwords.clone();
            waiting.spawn(async move {
                let until_all_wait = move |_: &_| {
                    let _ = ended.recv();
                    Ok(())
                };
                first.turn(crowded, HERE).await?.work(until_all_wait).await
            });
            let lanes = [[crowded; 6].as_slice(), &[other; 2]].concat();
            for (number, lane) in (0..).zip(lanes) {
                let (passwords, order) = (passwords.clone(), order.clone());
                waiting.spawn(async move {
                    let note = move |_: &_| {
                        order.lock().expect("no test panicked").push(lane);
                        Ok(())
                    };
                    passwords.turn(lane, [10, 0, 0, number].into()).await?.work(note).await
                });
            }
            // The runtime has one thread, and polls each task once before it comes back.
            yield_now().await;
            drop(end);
            assert!(waiting.join_all().await.iter().all(Result::is_ok));
            let order = order.lock().expect("no test panicked");
            assert_eq!(order[..4], [crowded, other, crowded, other]);
        }
    }
}
