//! A panic in a log subscriber or a waker does not affect renewals, release retries, other waiters
//! or the result of a call.
//!
//! This is a separate binary because its global subscriber panics at every event.

use std::{
    assert_matches,
    fmt::Debug,
    sync::{
        Arc, Mutex, Once,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Wake, Waker},
    time::Duration,
};

use cache_lock::{
    LockError, LockKey, LockManager, LockOptions, LostReason, ReleaseOutcome, SingleFlight,
};
use test_support::{Proxy, RedisServer, wait_until};
use tokio::sync::oneshot::error::RecvError;
use tracing::{
    Event, Level, Subscriber,
    field::{Field, Visit},
    span,
};
use tracing_subscriber::{Layer, layer, layer::SubscriberExt as _, registry};

/// A layer that panics at every event and in every span callback.
struct Panics;

static PANICS: AtomicU64 = AtomicU64::new(0);

fn panics() -> u64 {
    PANICS.load(Ordering::Relaxed)
}

fn panic_now() -> ! {
    PANICS.fetch_add(1, Ordering::Relaxed);
    // `resume_unwind` skips the panic hook, which would print thousands of messages.
    std::panic::resume_unwind(Box::new("a log that panics"))
}

/// The key of each warning that any test has logged.
static WARNINGS: Mutex<Vec<String>> = Mutex::new(Vec::new());

struct Key<'a>(&'a mut String);

impl Visit for Key<'_> {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        if field.name() == "key" {
            *self.0 = format!("{value:?}");
        }
    }
}

/// Counts the warnings about keys that start with `prefix`.
fn warnings(prefix: &str) -> usize {
    let warnings = WARNINGS.lock().expect("no thread panics under the mutex");
    warnings.iter().filter(|key| key.starts_with(prefix)).count()
}

impl<S: Subscriber> Layer<S> for Panics {
    fn on_event(&self, event: &Event<'_>, _: layer::Context<'_, S>) {
        if *event.metadata().level() == Level::WARN {
            let mut key = String::new();
            event.record(&mut Key(&mut key));
            WARNINGS.lock().expect("no thread panics under the mutex").push(key);
        }
        panic_now();
    }

    fn on_new_span(&self, _: &span::Attributes<'_>, _: &span::Id, _: layer::Context<'_, S>) {
        // Only every second call panics, so that some spans are created and then entered.
        if PANICS.fetch_add(1, Ordering::Relaxed).is_multiple_of(2) {
            panic_now();
        }
    }

    fn on_record(&self, _: &span::Id, _: &span::Record<'_>, _: layer::Context<'_, S>) {
        panic_now();
    }

    fn on_enter(&self, _: &span::Id, _: layer::Context<'_, S>) {
        panic_now();
    }

    fn on_exit(&self, _: &span::Id, _: layer::Context<'_, S>) {
        panic_now();
    }

    fn on_close(&self, _: span::Id, _: layer::Context<'_, S>) {
        panic_now();
    }
}

fn install_panicking_subscriber() {
    static SUBSCRIBED: Once = Once::new();
    SUBSCRIBED.call_once(|| {
        let subscriber = registry().with(Panics);
        tracing::subscriber::set_global_default(subscriber).expect("no other subscriber is set");
    });
}

/// A waker that panics when it is woken.
struct PanickingWaker;

impl Wake for PanickingWaker {
    fn wake(self: Arc<Self>) {
        std::panic::resume_unwind(Box::new("a waker that panics"));
    }
}

/// Fails the test if it hangs.
async fn with_timeout(test: impl Future<Output = ()>) {
    tokio::time::timeout(Duration::from_mins(1), test).await.expect("the test ends");
}

#[tokio::test]
async fn losses_and_renewals_in_memory() {
    install_panicking_subscriber();
    with_timeout(losses_and_renewals(LockManager::in_memory())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn losses_and_renewals_on_redis() {
    install_panicking_subscriber();
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("the server runs");
    with_timeout(losses_and_renewals(locks)).await;
}

async fn losses_and_renewals(locks: LockManager) {
    let before = panics();
    let expire = Duration::from_millis(600);
    let short = LockOptions::new().expire(expire).renew(false);
    for _ in 0..2 {
        let ends = locks.acquire("ends", &short).await.expect("the lock is free");
        assert_eq!(ends.lost().await, LostReason::Expired);
    }
    // The lease is long enough to be renewed even if a busy machine stalls for a second.
    let expire = Duration::from_secs(2);
    let renewed = locks.acquire("renewed", &LockOptions::new().expire(expire)).await;
    let renewed = renewed.expect("the lock is free");
    tokio::time::sleep(3 * expire / 2).await;
    assert!(!renewed.is_lost());
    assert_eq!(renewed.release().await.expect("the server replies"), ReleaseOutcome::Released);
    let outcome = locks.run("renewed", &short, async |_| "the body's outcome").await;
    assert_eq!(outcome.expect("the lock is free"), "the body's outcome");
    wait_until("no lease remains", || locks.in_hand().leases == 0);
    assert!(panics() > before, "the subscriber was never called");
}

/// Every second lease of one renewal request is lost, so the subscriber panics between the replies
/// for the other leases.
#[tokio::test(flavor = "multi_thread")]
async fn lost_lease_does_not_affect_others_in_its_batch() {
    install_panicking_subscriber();
    with_timeout(async {
        let server = RedisServer::start();
        let locks = LockManager::connect(&server.url()).await.expect("the server runs");
        let options = LockOptions::new().expire(Duration::from_secs(3));
        let mut guards = Vec::new();
        for number in 0..100 {
            let key = LockKey::new("batch").part(number);
            guards.push(locks.acquire(key, &options).await.expect("the lock is free"));
        }
        for number in (0..100).step_by(2) {
            server.cli(&["DEL", &format!("batch:{number}")]);
        }
        for (number, guard) in guards.iter().enumerate() {
            if number % 2 == 0 {
                assert_eq!(guard.lost().await, LostReason::Gone);
            }
        }
        tokio::time::sleep(Duration::from_secs(4)).await;
        let lost = guards.iter().skip(1).step_by(2).filter(|guard| guard.is_lost()).count();
        assert_eq!(lost, 0, "of 50");
    })
    .await;
}

/// The server is unreachable for less than a lease, and the first failed renewal is logged.
#[tokio::test(flavor = "multi_thread")]
async fn leases_survive_a_short_outage() {
    install_panicking_subscriber();
    with_timeout(async {
        let server = RedisServer::start();
        let proxy = Proxy::start(server.port());
        let url = server.url_through(proxy.port());
        let locks = LockManager::connect(&url).await.expect("the server runs");
        let options = LockOptions::new().expire(Duration::from_secs(6));
        let mut guards = Vec::new();
        for number in 0..50 {
            let key = LockKey::new("outage").part(number);
            guards.push(locks.acquire(key, &options).await.expect("the lock is free"));
        }
        proxy.refuse();
        proxy.cut();
        wait_until("the renewals have failed", || warnings("outage:") > 0);
        proxy.pass();
        tokio::time::sleep(Duration::from_secs(7)).await;
        assert_eq!(guards.iter().filter(|guard| guard.is_lost()).count(), 0, "of 50");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_release_is_retried() {
    install_panicking_subscriber();
    with_timeout(async {
        let server = RedisServer::start();
        let proxy = Proxy::start(server.port());
        let url = server.url_through(proxy.port());
        let locks = LockManager::connect(&url).await.expect("the server runs");
        let options = LockOptions::new().timeout(Duration::ZERO).expire(Duration::from_mins(10));
        let dropped = locks.acquire("dropped", &options).await.expect("the lock is free");
        let released = locks.acquire("released", &options).await.expect("the lock is free");
        proxy.refuse();
        proxy.cut();
        drop(dropped);
        released.release().await.expect_err("the server is gone");
        locks.acquire("not acquired", &options).await.expect_err("the server is gone");
        wait_until("a failure is logged", || warnings("dropped") + warnings("released") > 0);
        proxy.pass();
        wait_until("both are free", || server.cli(&["EXISTS", "dropped", "released"]) == "0");
        wait_until("no key remains", || locks.in_hand().keys == 0);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn panicking_waker_does_not_block_other_waiters() {
    with_timeout(async {
        let locks = LockManager::in_memory();
        let long_wait = LockOptions::new().timeout(Duration::from_mins(10));
        let waker = Waker::from(Arc::new(PanickingWaker));
        let mut context = Context::from_waker(&waker);
        let mut guards = Vec::new();
        let mut first = Vec::new();
        let mut others = Vec::new();
        for key in ["a", "b", "c"] {
            guards.push(locks.acquire(key, &long_wait).await.expect("the lock is free"));
            let (waiting, long_wait) = (locks.clone(), long_wait);
            let mut panics = Box::pin(async move { waiting.acquire(key, &long_wait).await });
            assert!(panics.as_mut().poll(&mut context).is_pending());
            first.push(panics);
            let (locks, waiting) = (locks.clone(), locks.clone());
            others.push(tokio::spawn(async move { waiting.acquire(key, &long_wait).await }));
            let line = 2 * guards.len();
            wait_until("both wait", || locks.in_hand().timers >= line);
        }
        let mut first_loss = Box::pin(guards[0].lost());
        assert!(first_loss.as_mut().poll(&mut context).is_pending());
        let lost = guards[0].lost();
        let shut_down = async {
            tokio::task::yield_now().await;
            locks.shutdown().await;
        };
        let (lost, ()) = tokio::join!(lost, shut_down);
        assert_eq!(lost, LostReason::ShutDown);
        assert!(first_loss.as_mut().poll(&mut context).is_ready());
        for other in others {
            let refused = other.await.expect("the task does not panic");
            assert_matches!(refused, Err(LockError::ShutDown));
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn panicking_wakers_do_not_block_other_single_flight_callers() {
    with_timeout(async {
        let locks = LockManager::in_memory();
        let long_wait = LockOptions::new().timeout(Duration::from_mins(10));
        let options = SingleFlight::new().lock(long_wait).local();
        let waker = Waker::from(Arc::new(PanickingWaker));
        let mut context = Context::from_waker(&waker);
        for completes in [true, false] {
            let key = LockKey::new("flight").part(completes);
            let (sender, computed) = tokio::sync::oneshot::channel();
            let compute = async move || computed.await;
            let mut leading = Box::pin(locks.single_flight(key.clone(), &options, compute));
            assert!(leading.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
            let mut waiting: Vec<_> = (0..2)
                .map(|_| {
                    let compute = async || Ok::<_, RecvError>(2);
                    Box::pin(locks.single_flight(key.clone(), &options, compute))
                })
                .collect();
            for waiting in &mut waiting {
                assert!(waiting.as_mut().poll(&mut context).is_pending());
            }
            let (others, joining) = (locks.clone(), key.clone());
            let before = locks.in_hand().timers;
            let other = tokio::spawn(async move {
                others.single_flight(joining, &options, async || Ok::<_, RecvError>(2)).await
            });
            wait_until("the other caller waits", || locks.in_hand().timers > before);
            let value = if completes {
                sender.send(1).expect("the leader waits");
                assert_eq!(leading.await.expect("the leader is not affected"), 1);
                1
            } else {
                drop(leading);
                2
            };
            assert_eq!(other.await.expect("the task does not panic").expect("no failure"), value);
        }
    })
    .await;
}
