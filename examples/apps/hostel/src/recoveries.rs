//! When a run recovers: regularly during its visits, and until nothing is open before its audit.

use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::Error;
use crate::hostel::Hostel;
use crate::provider::Provider;
use crate::settle::{Recovery, Settled};
use crate::store::Store;

/// About how long an abandoned call holds a bed and its money.
const INTERVAL: Duration = Duration::from_secs(2);

/// The maximum number of recovery passes over students that could not be settled.
const PASSES: u32 = 20;

/// Runs `work`, and recovers every few seconds meanwhile. Otherwise the bed of a student who has
/// disconnected, and does not return, would stay held.
pub(crate) async fn recover_during<S: Store, P: Provider, T>(
    hostel: &Hostel<S, P>,
    work: impl Future<Output = T>,
) -> (T, Settled) {
    let (end, mut ended) = oneshot::channel::<()>();
    let working = async {
        let outcome = work.await;
        drop(end);
        outcome
    };

    let recovering = async {
        let mut settled = Settled::default();
        while timeout(INTERVAL, &mut ended).await.is_err() {
            // What one recovery cannot settle stays open for the next.
            if let Ok(recovery) = hostel.recover().await {
                settled += recovery.settled;
            }
        }
        settled
    };

    tokio::join!(working, recovering)
}

/// Repeats the recovery until all students are settled, at most `PASSES` times. Provider timeouts
/// can make a pass fail.
pub(crate) async fn recover_all<S: Store, P: Provider>(
    hostel: &Hostel<S, P>,
) -> Result<Recovery, Error> {
    let mut settled = Settled::default();
    let mut pass = 1;
    loop {
        let recovery = hostel.recover().await?;
        settled += recovery.settled;
        if recovery.left.is_empty() || pass == PASSES {
            return Ok(Recovery { settled, left: recovery.left });
        }
        pass += 1;
    }
}
