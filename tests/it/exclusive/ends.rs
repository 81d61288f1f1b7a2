//! What the end of a section sends and reports, if its lease has ended first.

use cache_lock::{LostReason, ReleaseOutcome};
use tokio::time::sleep;

use crate::common::{
    poll::assert_pending,
    simulated::{ms, simulated},
    store::{PATIENT, TestStore, release},
    timing::{SECOND, warm_manager},
    waiters::{acquiring, wait_until_idle},
};

simulated! {
    [redis]: record_that_is_known_to_be_gone_gets_no_release;
    [memory, redis]: expired_lease_is_reported_although_a_caller_waits;
}

async fn record_that_is_known_to_be_gone_gets_no_release(store: TestStore) {
    let locks = warm_manager(&store).await;
    let server = store.server().expect("it is Redis");
    let guard = locks.acquire("room", &PATIENT.expire(SECOND)).await.expect("it is free");

    server.cli(&["DEL", "room"]);
    assert_eq!(guard.lost().await, LostReason::Gone);

    let scripts = || server.calls("eval") + server.calls("evalsha");
    let before = scripts();
    assert_eq!(guard.release().await.ok(), Some(ReleaseOutcome::AlreadyExpired));

    wait_until_idle(&locks).await;
    assert_eq!(scripts(), before);
}

async fn expired_lease_is_reported_although_a_caller_waits(store: TestStore) {
    let locks = warm_manager(&store).await;
    let guard = locks.acquire("room", &PATIENT.expire(SECOND).renew(false)).await.expect("free");
    let mut waiting = acquiring(&locks, PATIENT);
    assert_pending(&mut waiting);

    sleep(SECOND + ms(500)).await;
    assert_eq!(guard.release().await.ok(), Some(ReleaseOutcome::AlreadyExpired));
    release(waiting.await.expect("it is free")).await;
}
