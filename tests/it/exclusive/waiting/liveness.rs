//! The times of G5: after a crash, in turns between processes, and beside a slow caller.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use cache_lock::{LockManager, LockOptions};
use test_support::{Proxy, eventually, simulation::ROUND_TRIP};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use crate::common::{
    poll::assert_pending,
    simulated::{ms, simulated},
    store::{LONG, SHORT, TestStore},
    timing::{
        ATTEMPT, HEAD_START, LONGEST_RETRY, SECOND, TICK, assert_within, pttl_of, round_trip,
        warm_manager,
    },
    waiters::{Offer, acquiring, wait_until_idle, wait_until_listed},
};

simulated! {
    alone:
        crashed_holder_frees_lock_after_expire,
        listed_waiter_retries_every_second,
        #[cfg(feature = "heavy")] contended_lock_stays_free_four_times_a_second,
        #[cfg(feature = "heavy")] fair_lock_never_stays_free;
    [redis, cluster]:
        turn_ends_after_128_sections,
        turn_ends_after_10_ms;
    each_store:
        slow_caller_has_twice_its_delay_and_at_most_one_attempt;
}

async fn crashed_holder_frees_lock_after_expire() {
    let store = TestStore::redis();
    let server = store.server().expect("it is one");
    let locks = warm_manager(&store).await;
    let proxy = Proxy::start(server.port());
    let crashed = LockManager::connect(&server.url_through(proxy.port())).await.expect("it runs");

    let _lost = crashed.acquire("room", &LONG.expire(SHORT)).await.expect("it is free");
    proxy.refuse();
    assert_eq!(pttl_of(server, "room"), SHORT - ROUND_TRIP / 2);

    // No push reports the expiry, and the waiter's timer has up to 6.25% of jitter.
    let start = Instant::now();
    let _guard = locks.acquire("room", &LONG).await.expect("the lease ends");
    assert_within(start.elapsed(), SHORT..=SHORT + SHORT / 16 + ROUND_TRIP + TICK);
}

async fn listed_waiter_retries_every_second() {
    let store = TestStore::redis();
    let server = store.server().expect("it is one");
    let holder = warm_manager(&store).await;
    let locks = warm_manager(&store).await;
    let _guard = holder.acquire("room", &LONG).await.expect("it is free");
    let _waiter = tokio::spawn(acquiring(&locks, LONG));
    wait_until_listed(server, 1).await;

    for _ in 0..5 {
        let start = Instant::now();
        let requests = server.calls("evalsha");
        sleep(SECOND - TICK).await;
        eventually("it retries", || server.calls("evalsha") > requests).await;
        assert_within(start.elapsed(), SECOND..=LONGEST_RETRY + ROUND_TRIP + TICK);
    }
}

/// From the request to the end of the first section. The other manager demands the lock meanwhile.
const FIRST_SECTION: Duration = ms(5);

/// Counts the sections that 300 callers of one manager run before a waiting manager gets the lock.
async fn sections_of_one_turn(store: &TestStore, section: Duration) -> usize {
    let here = warm_manager(store).await;
    let there = warm_manager(store).await;
    let first = here.acquire_unfenced("room", &LONG).await.expect("it is free");
    let other = tokio::spawn(acquiring(&there, LONG));

    let sections = Arc::new(AtomicUsize::new(1));
    let mut callers = JoinSet::new();
    for _ in 1..300 {
        let here = here.clone();
        let sections = Arc::clone(&sections);
        callers.spawn(async move {
            let _guard = here.acquire_unfenced("room", &LONG).await.expect("it gets its turn");
            sections.fetch_add(1, Ordering::SeqCst);
            if !section.is_zero() {
                sleep(section).await;
            }
        });
    }

    sleep(FIRST_SECTION - round_trip(store)).await;
    drop(first);

    let _guard = other.await.expect("no panic").expect("it gets its turn");
    sections.load(Ordering::SeqCst)
}

async fn turn_ends_after_128_sections(store: TestStore) {
    assert_eq!(sections_of_one_turn(&store, Duration::ZERO).await, 128);
}

async fn turn_ends_after_10_ms(store: TestStore) {
    let hand_overs = sections_of_one_turn(&store, TICK).await as u32 - 1;
    assert_eq!(FIRST_SECTION + hand_overs * TICK, ms(10));
}

/// Lets two managers contend for ten seconds. Returns the pauses between two sections, less the
/// two round trips that a hand-off takes, if anything remains of them.
async fn yields(options: LockOptions) -> Vec<Duration> {
    const SECTION: Duration = ms(20);
    let store = TestStore::redis();
    let managers = [warm_manager(&store).await, warm_manager(&store).await];
    let end = Instant::now() + 10 * SECOND;

    let mut callers = JoinSet::new();
    for locks in managers.iter().cycle().take(4) {
        let locks = locks.clone();
        callers.spawn(async move {
            let mut starts = Vec::new();
            while Instant::now() < end {
                let _guard = locks.acquire("room", &options).await.expect("it gets its turn");
                starts.push(Instant::now());
                sleep(SECTION).await;
            }
            starts
        });
    }

    let mut starts = callers.join_all().await.concat();
    starts.sort_unstable();

    // The first pass has to load its script.
    let pauses = starts.windows(2).skip(1).map(|pair| pair[1] - pair[0] - SECTION);
    pauses
        .map(|pause| pause.saturating_sub(2 * ROUND_TRIP))
        .filter(|rest| !rest.is_zero())
        .collect()
}

#[cfg(feature = "heavy")]
async fn contended_lock_stays_free_four_times_a_second() {
    let yields = yields(LONG).await;

    // Each manager picks 40 moments, and holds the lock at about half of them.
    assert!((25..=50).contains(&yields.len()), "{yields:?}");
    for pause in yields {
        assert_within(pause, ms(2)..=ms(4));
    }
}

#[cfg(feature = "heavy")]
async fn fair_lock_never_stays_free() {
    assert_eq!(yields(LONG.fair(true)).await, [Duration::ZERO; 0]);
}

async fn slow_caller_has_twice_its_delay_and_at_most_one_attempt(store: TestStore) {
    let locks = warm_manager(&store).await;

    for (delay, head_start) in [(ms(300), ms(600)), (ms(800), ATTEMPT)] {
        let holder = locks.acquire("room", &LONG).await.expect("it is free");
        let mut slow = acquiring(&locks, LONG);
        assert_pending(&mut slow);

        // The slow caller misses its turn, and is polled `delay` after it was woken.
        drop(holder);
        let holder = locks.acquire("room", &LONG).await.expect("the head start ends");
        sleep(delay - HEAD_START).await;
        let offer = Offer::watch(&mut slow);

        drop(holder);
        let holder = locks.acquire("room", &LONG).await.expect("the head start ends");
        if (store.is_quorum() || store.is_in_memory()) && head_start == ATTEMPT {
            // Without pushes, the offer itself ends then, and all waiters are woken shortly before.
            assert_eq!(offer.age(), ATTEMPT - ms(20));
        } else {
            assert_eq!(offer.age(), head_start);
        }

        drop((slow, holder));
        wait_until_idle(&locks).await;
    }
}
