//! A process that is paused while it acquires a lock.

use std::time::Duration;

use cache_lock::{LockError, LockOptions};
use tokio::time::{advance, sleep};

use crate::common::{
    simulated::{ms, simulated},
    store::{TestStore, release},
};

simulated! {
    with_requests:
        pause_beyond_the_lease_ends_with_a_valid_lock;
}

const EXPIRE: Duration = ms(3000);
const OPTIONS: LockOptions = LockOptions::new().timeout(ms(8000)).expire(EXPIRE);

/// The pause begins at each millisecond of the acquisition, so one of them delays its last reply.
async fn pause_beyond_the_lease_ends_with_a_valid_lock(store: TestStore) {
    let locks = store.manager().await;
    release(locks.acquire("warm-up", &OPTIONS).await.expect("it is free")).await;

    let mut interrupted = 0;
    for start in 0..6 {
        let pause = async {
            sleep(ms(start)).await;
            advance(EXPIRE + ms(1000)).await;
        };
        let call = async {
            let guard = locks.acquire(format!("room:{start}"), &OPTIONS).await?;
            assert!(!guard.is_lost(), "paused after {start} ms");
            Ok::<_, LockError>(guard.waited())
        };

        let (outcome, ()) = tokio::join!(biased; call, pause);
        let waited = outcome.unwrap_or_else(|error| panic!("paused after {start} ms: {error}"));
        interrupted += u32::from(waited > EXPIRE);
    }

    assert!((1..6).contains(&interrupted), "the pauses must span the acquisition");
}
