//! The age of a lock, as `holder` reports it.

use std::time::Duration;

use cache_lock::{LockManager, LockOptions};
use tokio::time::sleep;

use crate::common::{
    simulated::{ms, simulated},
    store::{ONCE, PATIENT, TestStore, on_each_store, release},
};

simulated! {
    each_store:
        renewals_do_not_reset_the_age,
        fenced_holders_age_leaves_out_its_wait,
        unfenced_holders_wait_is_left_out_or_reported,
        kept_lock_has_the_age_of_its_section,
        each_lock_of_a_set_has_an_age;
    without_quorum: shares_have_the_age_of_the_oldest, adopted_lock_has_a_new_age;
}

on_each_store!(age_follows_the_real_clock);

const RENEWED: LockOptions = PATIENT.expire(Duration::from_secs(3));

/// The age in whole seconds, and whether it includes a wait.
async fn age(locks: &LockManager, key: &str) -> (u64, bool) {
    let holder = locks.holder(key).await.expect("no failure").expect("it is held");
    (holder.age.expect("it is known").as_secs(), holder.age_includes_wait)
}

async fn renewals_do_not_reset_the_age(store: TestStore) {
    let (here, there) = (store.manager().await, store.manager().await);
    let _fenced = here.acquire("fenced", &RENEWED).await.expect("it is free");
    let _plain = here.acquire_unfenced("plain", &RENEWED).await.expect("it is free");
    let _tried = here.acquire_unfenced("tried", &ONCE).await.expect("it is free");

    for (pause, seconds) in [(ms(100), 0), (ms(20_000), 20)] {
        sleep(pause).await;
        for key in ["fenced", "plain", "tried"] {
            assert_eq!(age(&there, key).await, (seconds, false), "{key}");
        }
    }
}

/// Returns the age that a lock has 2 s after its holder has waited for 20 s.
async fn age_after_a_wait<G>(store: &TestStore, waiting: impl Future<Output = G>) -> (u64, bool) {
    let other = store.manager().await;
    let first = other.acquire("job", &RENEWED).await.expect("it is free");
    let releasing = async {
        sleep(ms(20_000)).await;
        release(first).await;
    };

    let (_second, ()) = tokio::join!(waiting, releasing);
    sleep(ms(2100)).await;
    age(&other, "job").await
}

async fn fenced_holders_age_leaves_out_its_wait(store: TestStore) {
    let locks = store.manager().await;
    let waiting = async { locks.acquire("job", &RENEWED).await.expect("it is released") };

    assert_eq!(age_after_a_wait(&store, waiting).await, (2, false));
}

async fn unfenced_holders_wait_is_left_out_or_reported(store: TestStore) {
    let locks = store.manager().await;
    let waiting = async { locks.acquire_unfenced("job", &RENEWED).await.expect("it is released") };

    // On a quorum, each attempt has a new token.
    let expected = match () {
        () if store.is_in_memory() => (2, false),
        () if store.is_quorum() => (2, true),
        () => (22, true),
    };
    assert_eq!(age_after_a_wait(&store, waiting).await, expected);
}

async fn kept_lock_has_the_age_of_its_section(store: TestStore) {
    let locks = store.manager().await;
    let options = RENEWED.hold_at_least(Duration::from_mins(1));
    locks.run("job", &options, async |_| sleep(ms(2100)).await).await.expect("it is free");

    sleep(ms(3000)).await;
    assert_eq!(age(&locks, "job").await, (5, false));
}

async fn each_lock_of_a_set_has_an_age(store: TestStore) {
    let locks = store.manager().await;
    let _set = locks.acquire_all(["a:1", "b:2"], &RENEWED).await.expect("they are free");

    sleep(ms(4100)).await;
    assert_eq!([age(&locks, "a:1").await, age(&locks, "b:2").await], [(4, false); 2]);
}

async fn shares_have_the_age_of_the_oldest(store: TestStore) {
    let (here, there) = (store.manager().await, store.manager().await);
    let oldest = here.acquire_permit("job", 2, &RENEWED).await.expect("it is free");
    sleep(ms(5000)).await;
    let _youngest = there.acquire_permit("job", 2, &RENEWED).await.expect("one is free");
    sleep(ms(1100)).await;
    assert_eq!(age(&here, "job").await.0, 6);

    oldest.release().await.expect("no failure");
    assert_eq!(age(&here, "job").await.0, 1);
}

async fn adopted_lock_has_a_new_age(store: TestStore) {
    let (here, there) = (store.manager().await, store.manager().await);
    let guard = here.acquire("job", &RENEWED).await.expect("it is free");
    sleep(ms(5000)).await;
    let ticket = guard.into_ticket().await.expect("no failure");

    let _guard = there.adopt(&ticket, &RENEWED).await.expect("it is valid");
    sleep(ms(1100)).await;
    assert_eq!(age(&here, "job").await, (1, false));
}

async fn age_follows_the_real_clock(store: TestStore) {
    let locks = store.manager().await;
    let started = std::time::Instant::now();
    let guard = locks.acquire("job", &PATIENT).await.expect("it is free");
    sleep(ms(50)).await;

    let holder = locks.holder("job").await.expect("no failure").expect("it is held");
    let age = holder.age.expect("it is known");
    assert!(age >= ms(45) && age <= started.elapsed() + ms(5), "{age:?}");
    release(guard).await;

    // The second record is of a release whose serial numbers are plain counters.
    let Some(server) = store.server() else { return };
    for record in ["another library", "cl2:app-7.4242.00000000000000aa:00000000000000bb1f"] {
        server.cli(&["SET", "job", record, "PX", "60000"]);
        let holder = locks.holder("job").await.expect("no failure").expect("it is held");
        assert_eq!(holder.age, None, "{record}");
    }
}
