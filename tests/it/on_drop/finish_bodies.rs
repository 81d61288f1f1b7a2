//! `finish_bodies`: a dropped request continues until no body runs.

use std::{
    assert_matches,
    future::pending,
    ops::ControlFlow,
    sync::{Arc, Mutex},
    task::Poll,
    time::Duration,
};

use cache_lock::{
    LockError, LockManager, LockOptions, OnLost, SingleFlight, cache_lock, finish_bodies,
};
use futures_util::{StreamExt as _, stream};
use tokio::time::{Instant, sleep, timeout};

use crate::common::{
    log::Log,
    simulated::{ms, simulated},
    store::{PATIENT, TestStore},
    timing::{SECOND, assert_within, warm_manager},
    waiters::wait_until_idle,
};

simulated! {
    [memory, redis]:
        started_body_finishes_and_has_no_delay,
        reader_leader_and_cancel_are_dropped,
        request_that_only_waits_is_dropped_at_once,
        loop_of_calls_ends_with_its_running_bodies,
        dropped_request_starts_no_group,
        running_body_may_make_further_calls,
        body_that_depends_on_a_new_call_finishes,
        overlapping_long_bodies_end_uncut,
        waiter_that_leads_after_the_drop_keeps_no_flight_waiting,
        caller_of_the_body_sees_its_result,
        hung_body_is_cut_off_after_ten_leases,
        max_hold_replaces_that_bound,
        body_with_the_most_time_sets_the_bound,
        drain_waits_for_the_body,
        shutdown_cancels_the_body,
        enclosing_lock_is_kept_until_the_body_ends,
        timeout_inside_the_wrapper_still_drops_the_body,
        timeout_inside_the_wrapper_still_drops_a_group,
        group_finishes_if_one_of_its_requests_was_dropped,
        late_call_that_a_long_body_depends_on_starts,
        wrappers_may_be_nested;
}

const SHORT: LockOptions = PATIENT.expire(ms(2000));

type Done = Result<(), LockError>;

/// Each purchase makes two writes, 100 ms apart.
#[derive(Clone)]
struct Shop {
    locks: LockManager,
    writes: Arc<Mutex<Vec<&'static str>>>,
}

impl Shop {
    async fn open(store: &TestStore) -> Self {
        Self { locks: warm_manager(store).await, writes: Arc::default() }
    }

    fn write(&self, what: &'static str) {
        self.writes.lock().expect("no panic").push(what);
    }

    fn take_writes(&self) -> Vec<&'static str> {
        std::mem::take(&mut self.writes.lock().expect("no panic"))
    }

    async fn purchase(&self) -> Done {
        self.write("stock");
        sleep(ms(100)).await;
        self.write("order");
        Ok(())
    }

    #[cache_lock(prefix = "job", key = "{item}", options = PATIENT)]
    async fn buy(&self, item: u32) -> Done {
        self.purchase().await
    }

    #[cache_lock(prefix = "job", key = "1", options = options)]
    async fn hang(&self, options: LockOptions) -> Done {
        pending().await
    }

    #[cache_lock(prefix = "job", key = "1", combine = items, options = SHORT)]
    async fn buy_all(#[lock_shared] self, items: Vec<u8>) -> Result<Vec<u8>, LockError> {
        self.purchase().await.map(|()| items)
    }

    /// Starts a request, whose client leaves after 50 ms.
    async fn disconnect<F: Future + Send + 'static>(&self, request: impl FnOnce(Self) -> F) {
        let request = self.locks.scope(finish_bodies(request(self.clone())));
        assert!(timeout(ms(50), request).await.is_err(), "the request has ended");
    }

    /// How long the next caller waits for `job:1`.
    async fn wait(&self) -> Duration {
        self.locks.acquire("job:1", &PATIENT).await.expect("it is released").waited()
    }
}

/// Makes a request that calls a function with these arguments of the attribute.
macro_rules! request {
    ($($arguments:tt)+) => {{
        #[cache_lock(prefix = "job", $($arguments)+)]
        async fn buy(shop: &Shop) -> Done {
            shop.purchase().await
        }

        |shop: Shop| async move { buy(&shop).await }
    }};
}

fn dropped_bodies(log: &Log) -> Vec<String> {
    let warnings = log.matching(|record| record.field("warning") == "\"body_dropped\"");
    warnings.iter().map(|warning| warning.message().to_owned()).collect()
}

async fn started_body_finishes_and_has_no_delay(store: TestStore) {
    let log = Log::record();
    let shop = Shop::open(&store).await;
    let assert_finished = async |case| {
        assert_within(shop.wait().await, Duration::ZERO..=ms(80));
        sleep(ms(80)).await;
        assert_eq!(shop.take_writes(), ["stock", "order"], "{case}");
    };

    shop.disconnect(request!(key = "1")).await;
    assert_finished("a lock").await;
    shop.disconnect(request!(key = "1", on_lost = "finish")).await;
    assert_finished("on_lost").await;
    shop.disconnect(request!(key = "1", on_drop = "delay")).await;
    assert_finished("delay").await;
    shop.disconnect(async |shop| shop.buy_all(vec![1]).await).await;
    assert_finished("a group").await;
    shop.disconnect(request!(keys = [1, 2])).await;
    assert_finished("a set").await;
    shop.disconnect(request!(key = "1", permits = 2)).await;
    assert_finished("a permit").await;

    shop.disconnect(async |shop| {
        shop.locks.run("job:1", &PATIENT, async |_| shop.purchase().await).await
    })
    .await;
    assert_finished("run").await;

    for flight in [SingleFlight::new(), SingleFlight::new().repeatable()] {
        shop.disconnect(async move |shop| {
            shop.locks.single_flight("job:1", &flight, async || shop.purchase().await).await
        })
        .await;
        assert_finished("a flight").await;
    }

    shop.disconnect(async |shop| {
        let local = SingleFlight::new().local();
        shop.locks.single_flight("job:1", &local, async || shop.purchase().await).await
    })
    .await;
    assert_finished("a local flight").await;

    wait_until_idle(&shop.locks).await;
    assert_eq!(Arc::strong_count(&shop.writes), 1, "each request has been dropped");
    assert_eq!(dropped_bodies(&log), [""; 0]);
}

async fn reader_leader_and_cancel_are_dropped(store: TestStore) {
    let shop = Shop::open(&store).await;
    let assert_dropped = async |case| {
        assert_eq!(Arc::strong_count(&shop.writes), 1, "{case}");
        shop.wait().await;
        assert_eq!(shop.take_writes(), ["stock"], "{case}");
    };

    shop.disconnect(request!(key = "1", read)).await;
    assert_dropped("a reader").await;
    shop.disconnect(request!(key = "1", on_drop = "cancel")).await;
    assert_dropped("cancel").await;

    shop.disconnect(async |shop| {
        let locks = shop.locks.clone();
        locks
            .lead("job:1", &PATIENT, async move |_| ControlFlow::Break(shop.purchase().await))
            .await
    })
    .await;
    assert_dropped("a leader").await;
}

async fn request_that_only_waits_is_dropped_at_once(store: TestStore) {
    let shop = Shop::open(&store).await;
    let holder = shop.locks.lock("job:1").await.expect("it is free");

    // Its first body has ended before the drop.
    shop.disconnect(async |shop| {
        shop.locks.run("job:2", &PATIENT, async |_| sleep(ms(10)).await).await?;
        shop.buy(1).await
    })
    .await;
    assert_eq!(Arc::strong_count(&shop.writes), 1);

    drop(holder);
    assert_within(shop.wait().await, Duration::ZERO..=ms(10));
    assert_eq!(shop.take_writes(), [""; 0]);
}

async fn loop_of_calls_ends_with_its_running_bodies(store: TestStore) {
    let shop = Shop::open(&store).await;

    for at_once in [1, 3] {
        shop.disconnect(async move |shop| {
            // The calls overlap, so a body runs at every moment.
            let buy = async |item: u32| {
                sleep(ms(10) * item.min(2)).await;
                shop.buy(item).await
            };
            stream::iter(0..).map(buy).buffer_unordered(at_once).count().await
        })
        .await;

        sleep(SECOND).await;
        assert_eq!(shop.take_writes().len(), 2 * at_once);
        assert_eq!(Arc::strong_count(&shop.writes), 1);
    }

    shop.disconnect(async |shop| while shop.buy(1).await.is_ok() {}).await;
    sleep(SECOND).await;
    assert_eq!(shop.take_writes(), ["stock", "order"]);
}

async fn dropped_request_starts_no_group(store: TestStore) {
    let shop = Shop::open(&store).await;

    shop.disconnect(async |shop| {
        let late = async {
            sleep(ms(70)).await;
            shop.clone().buy_all(vec![1]).await
        };
        tokio::join!(shop.buy(2), late)
    })
    .await;

    sleep(SECOND).await;
    assert_eq!(shop.take_writes(), ["stock", "order"]);
}

/// The stream, and so its second body, is polled only after the call in the loop.
async fn body_that_depends_on_a_new_call_finishes(store: TestStore) {
    let log = Log::record();
    let shop = Shop::open(&store).await;

    shop.disconnect(async |shop| {
        let buy = async |item: u32| {
            sleep(ms(20) * item).await;
            shop.locks.run(format!("job:{item}"), &SHORT, async |_| shop.purchase().await).await
        };
        let mut purchases = stream::iter(0..2).map(buy).buffer_unordered(2);
        while purchases.next().await.is_some() {
            let _ = shop.locks.run("mail", &SHORT, async |_| ()).await;
        }
    })
    .await;

    // The call goes on after a tenth of `expire`.
    sleep(ms(250)).await;
    assert_eq!(shop.take_writes(), ["stock", "stock", "order", "order"]);
    assert_eq!(dropped_bodies(&log), [""; 0]);
}

async fn overlapping_long_bodies_end_uncut(store: TestStore) {
    let log = Log::record();
    let shop = Shop::open(&store).await;

    shop.disconnect(async |shop| {
        let buy = async |item: u32| {
            let body = async |_: &_| {
                sleep(ms(300) + ms(70) * (item % 3)).await;
                shop.purchase().await
            };
            shop.locks.run(format!("job:{item}"), &SHORT, body).await
        };
        stream::iter(0..).map(buy).buffer_unordered(3).count().await
    })
    .await;

    // New calls start for five leases.
    sleep(ms(10_600)).await;
    assert_eq!(Arc::strong_count(&shop.writes), 1);
    assert_eq!(dropped_bodies(&log), [""; 0]);
}

async fn waiter_that_leads_after_the_drop_keeps_no_flight_waiting(store: TestStore) {
    let shop = Shop::open(&store).await;
    let fly = async |shop: Shop, value: Result<u32, ()>| {
        let compute = async move || {
            sleep(ms(100)).await;
            value
        };
        shop.locks.single_flight("price", &SingleFlight::new(), compute).await.ok()
    };

    let failing = tokio::spawn(fly(shop.clone(), Err(())));
    sleep(ms(5)).await;
    shop.disconnect(async move |shop| {
        let slow = shop.locks.run("job:1", &PATIENT, async |_| sleep(5 * SECOND).await);
        tokio::join!(slow, fly(shop.clone(), Ok(1)))
    })
    .await;

    let started = Instant::now();
    assert_eq!(fly(shop, Ok(2)).await, Some(1));
    assert_within(started.elapsed(), ms(140)..=ms(170));
    assert_eq!(failing.await.expect("no panic"), None);
}

async fn running_body_may_make_further_calls(store: TestStore) {
    let shop = Shop::open(&store).await;

    shop.disconnect(async |shop| {
        let body = async |_: &_| {
            shop.buy(2).await?;
            shop.buy(3).await
        };
        shop.locks.run("job:1", &PATIENT, body).await
    })
    .await;

    assert_within(shop.wait().await, ms(150)..=ms(190));
    assert_eq!(shop.take_writes(), ["stock", "order", "stock", "order"]);
}

async fn caller_of_the_body_sees_its_result(store: TestStore) {
    let shop = Shop::open(&store).await;

    shop.disconnect(async |shop| {
        shop.write(if shop.buy(1).await.is_ok() { "log" } else { "error" });
        sleep(ms(1)).await;
        shop.write("mail");
    })
    .await;

    sleep(SECOND).await;
    assert_eq!(shop.take_writes(), ["stock", "order", "log"]);
}

async fn hung_body_is_cut_off_after_ten_leases(store: TestStore) {
    let log = Log::record();
    let shop = Shop::open(&store).await;

    shop.disconnect(async |shop| shop.hang(PATIENT.expire(2 * SECOND)).await).await;
    assert_within(shop.wait().await, 21 * SECOND..=21 * SECOND + ms(130));

    let warnings = dropped_bodies(&log);
    assert_matches!(&warnings[..], [one] if one.contains("`max_hold`"), "{warnings:?}");
    assert_eq!(shop.locks.stats().lost, 0);
}

async fn max_hold_replaces_that_bound(store: TestStore) {
    let shop = Shop::open(&store).await;

    // `max_hold` does not cut the second body off, so its lease has ended when the request does.
    for (on_lost, free) in [(OnLost::Cancel, 6 * SECOND), (OnLost::Finish, 5 * SECOND)] {
        let options = PATIENT.expire(SECOND).max_hold(5 * SECOND).on_lost(on_lost);
        shop.disconnect(async move |shop| shop.hang(options).await).await;

        assert_within(shop.wait().await, free - ms(100)..=free + ms(130));
        sleep(ms(100)).await;
        assert_eq!(Arc::strong_count(&shop.writes), 1, "{on_lost:?}");
    }
}

async fn body_with_the_most_time_sets_the_bound(store: TestStore) {
    let shop = Shop::open(&store).await;

    shop.disconnect(async |shop| {
        let slow = async |_: &_| {
            sleep(13 * SECOND).await;
            shop.write("order");
        };
        let slow = shop.locks.run("job:2", &PATIENT, slow);
        tokio::join!(biased; shop.hang(PATIENT.expire(SECOND)), slow)
    })
    .await;

    assert_within(shop.wait().await, ms(13_950)..=ms(14_080));
    assert_eq!(shop.take_writes(), ["order"]);
}

async fn drain_waits_for_the_body(store: TestStore) {
    let shop = Shop::open(&store).await;
    shop.disconnect(async |shop| shop.buy(1).await).await;

    assert_eq!(shop.locks.drain(10 * SECOND).await, 0);
    assert_eq!((shop.take_writes().len(), store.records()), (2, 0));
}

async fn shutdown_cancels_the_body(store: TestStore) {
    let shop = Shop::open(&store).await;
    shop.disconnect(async |shop| shop.buy(1).await).await;

    shop.locks.shutdown().await;
    sleep(ms(200)).await;
    assert_eq!((shop.take_writes().len(), store.records()), (1, 1));
    assert_eq!(Arc::strong_count(&shop.writes), 1);
}

async fn enclosing_lock_is_kept_until_the_body_ends(store: TestStore) {
    let shop = Shop::open(&store).await;

    let request = async |shop: Shop| {
        let body = async |_: &_| {
            sleep(ms(100)).await;
            shop.locks.assert_held("job:1");
            shop.write("order");
        };
        shop.locks.run("job:2", &PATIENT, body).await
    };
    shop.locks
        .run("job:1", &PATIENT, async |_| shop.disconnect(request).await)
        .await
        .expect("free");

    assert_within(shop.wait().await, ms(50)..=ms(70));
    assert_eq!(shop.take_writes(), ["order"]);
}

async fn timeout_inside_the_wrapper_still_drops_the_body(store: TestStore) {
    let log = Log::record();
    let shop = Shop::open(&store).await;

    let inner = shop.clone();
    let request = finish_bodies(async move { timeout(ms(50), inner.buy(1)).await.is_err() });
    assert!(shop.locks.scope(request).await);

    assert_within(shop.wait().await, SECOND..=SECOND + ms(130));
    assert!(dropped_bodies(&log)[0].contains("inside any timeout"));
}

async fn timeout_inside_the_wrapper_still_drops_a_group(store: TestStore) {
    let shop = Shop::open(&store).await;

    let inner = shop.clone();
    let request = async move { timeout(ms(50), inner.buy_all(vec![1])).await.is_err() };
    assert!(shop.locks.scope(finish_bodies(request)).await);

    assert_within(shop.wait().await, SECOND..=SECOND + ms(130));
    assert_eq!(shop.take_writes(), ["stock"]);
}

/// The last caller to leave is outside any request.
async fn group_finishes_if_one_of_its_requests_was_dropped(store: TestStore) {
    let shop = Shop::open(&store).await;
    let holder = shop.locks.lock("job:1").await.expect("it is free");

    let outside = timeout(ms(70), shop.locks.scope(shop.clone().buy_all(vec![1])));
    let inside = shop.disconnect(async |shop| shop.buy_all(vec![2]).await);
    let (outside, (), _) = tokio::join!(biased; outside, inside, holder.release());
    assert!(outside.is_err());

    assert_within(shop.wait().await, Duration::ZERO..=ms(60));
    assert_eq!(shop.take_writes(), ["stock", "order"]);
}

/// As in `body_that_depends_on_a_new_call_finishes`, but the call comes after four leases.
async fn late_call_that_a_long_body_depends_on_starts(store: TestStore) {
    let shop = Shop::open(&store).await;

    shop.disconnect(async |shop| {
        let buy = async |item: u32| {
            let body = async |_: &_| {
                sleep(8 * SECOND + SECOND * item).await;
                shop.write("order");
            };
            shop.locks.run(format!("job:{item}"), &SHORT, body).await
        };
        let mut purchases = stream::iter(0..2).map(buy).buffer_unordered(2);
        while purchases.next().await.is_some() {
            let _ = shop.locks.run("mail", &SHORT, async |_| ()).await;
        }
    })
    .await;

    sleep(10 * SECOND).await;
    assert_eq!(shop.take_writes(), ["order", "order"]);
}

async fn wrappers_may_be_nested(store: TestStore) {
    let shop = Shop::open(&store).await;
    let started = Instant::now();

    shop.disconnect(|shop| finish_bodies(async move { shop.buy(1).await })).await;
    shop.wait().await;

    assert_eq!(shop.take_writes(), ["stock", "order"]);
    assert_within(started.elapsed(), ms(100)..=ms(120));
}

#[tokio::test(flavor = "multi_thread")]
async fn call_that_blocks_a_dropped_request_does_not_hang() {
    let shop = Shop { locks: LockManager::in_memory(), writes: Arc::default() };
    let (started, has_started) = tokio::sync::oneshot::channel();
    let (leave, has_left) = tokio::sync::oneshot::channel();
    let (ended, has_ended) = tokio::sync::oneshot::channel();

    let request = tokio::spawn(finish_bodies(async move {
        let body = async move |_: &_| (started.send(()), has_left.await);
        drop(shop.locks.run("job:1", &PATIENT, body).await);

        ended.send(tokio::task::block_in_place(|| {
            let blocking = shop.locks.blocking().lock("job:2").is_ok();
            blocking && pollster::block_on(shop.locks.lock("job:3")).is_ok()
        }))
    }));

    has_started.await.expect("the body starts");
    request.abort();
    assert!(request.await.is_err());

    leave.send(()).expect("the body still runs");
    assert_eq!(timeout(60 * SECOND, has_ended).await, Ok(Ok(true)));
}

#[tokio::test]
async fn request_is_dropped_when_it_completes() {
    let permit = Arc::new(());
    let held = Arc::clone(&permit);
    let mut request =
        finish_bodies(std::future::poll_fn(move |_| Poll::Ready(Arc::strong_count(&held))));

    assert_eq!((&mut request).await, 2);
    assert_eq!(Arc::strong_count(&permit), 1);
}
