//! Records, kept locks, invalidations and releases are sent at once in the pause of a failover, and
//! again when it ends.

use std::{future::pending, time::Duration};

use cache_lock::{LockError, LockManager, LockOptions, ReleaseOutcome, SingleFlight};
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use super::sentinel_pause::{BEGUN, Service};
use crate::common::{
    log::Log,
    simulated::{ms, simulated},
    store::{ONCE, PATIENT},
    timing::{SECOND, pttl_of},
};

simulated! {
    alone:
        stuck_failover_has_the_writes_at_once,
        short_lease_records_through_a_stuck_failover,
        #[cfg(feature = "heavy")] releases_reach_the_new_primary,
        delay_that_ends_in_the_pause_frees_the_new_primary,
        caller_waits_until_the_new_primary_has_its_record,
        shutdown_in_the_pause_leaves_the_record_on_the_new_primary;
}

const HOUR: Duration = Duration::from_hours(1);
const RECORD: &str = "pay:{pay}:result";

/// The charge takes 100 ms.
async fn pay(locks: &LockManager, options: LockOptions) {
    let charge = async || {
        sleep(ms(100)).await;
        Ok::<u32, LockError>(1)
    };

    let payment = SingleFlight::new().lock(options).record(HOUR);
    locks.single_flight("pay", &payment, charge).await.expect("it has its value");
}

impl Service {
    /// Begins a failover after 50 ms, when the new primary has replicated the locks until then.
    async fn begin_soon(&self) {
        sleep(ms(50)).await;

        for key in self.old.cli(&["KEYS", "*"]).lines() {
            self.new.cli(&["SET", key, &self.old.cli(&["GET", key]), "PX", "3600000"]);
        }
        self.publish(0, BEGUN).await;
    }
}

/// The process could exit at any time from then on.
async fn stuck_failover_has_the_writes_at_once() {
    let service = Service::start();
    let locks = service.manager().await;
    service.old.cli(&["SET", "price:{price}:result", "1"]);

    let options = PATIENT.hold_at_least(HOUR);
    let job = locks.run("job", &options, async |_| sleep(ms(100)).await);
    let invalidation = async {
        service.begin_soon().await;
        locks.invalidate("price", &SingleFlight::new().record(HOUR)).await
    };

    tokio::select! {
        biased;
        () = pay(&locks, PATIENT) => panic!("the record counts as confirmed"),
        _ = job => panic!("the kept lock counts as confirmed"),
        _ = invalidation => panic!("the invalidation counts as confirmed"),
        () = sleep(ms(200)) => {}
    }

    assert_eq!(service.old.cli(&["GET", RECORD]), "1");
    assert!(pttl_of(&service.old, "job") > HOUR - SECOND);
    assert_eq!(service.old.cli(&["EXISTS", "price:{price}:result"]), "0");
}

async fn short_lease_records_through_a_stuck_failover() {
    let log = Log::record();
    let service = Service::start();
    let locks = service.manager().await;

    let options = PATIENT.expire(4 * SECOND).timeout(2 * SECOND);
    tokio::join!(biased; pay(&locks, options), service.begin_soon());
    let writes = service.old.calls("set");
    sleep(2 * SECOND).await;
    assert_eq!(service.old.calls("set"), writes, "the value is not sent again in the pause");

    sleep(3 * SECOND).await;
    assert_eq!(service.old.cli(&["GET", RECORD]), "1");
    assert_eq!(service.old.cli(&["EXISTS", "pay"]), "0");
    assert!(log.matching(|record| record.field("warning") == "\"not_recorded\"").is_empty());
}

#[cfg(feature = "heavy")]
async fn releases_reach_the_new_primary() {
    for shuts_down in [false, true] {
        let service = Service::start();
        let locks = service.manager().await;
        let acquire = async |room| locks.acquire_unfenced(format!("room:{room}"), &ONCE).await;
        let guards = join_all((0..30).map(acquire)).await;
        let reader = locks.acquire_read("room:read", &ONCE).await.expect("it is free");
        service.begin_soon().await;

        let releases = guards.into_iter().map(|guard| guard.expect("it is free").release());
        let outcomes = timeout(ms(50), join_all(releases)).await.expect("no caller waits");
        assert!(outcomes.iter().all(|outcome| matches!(outcome, Ok(ReleaseOutcome::Released))));
        drop(reader);

        let switch = async {
            sleep(SECOND).await;
            service.switch().await;
        };
        if shuts_down {
            tokio::join!(biased; locks.shutdown(), switch);
        } else {
            switch.await;
            sleep(ms(300)).await;
        }

        assert_eq!(service.new.cli(&["KEYS", "room:*"]), "", "shutdown: {shuts_down}");
        assert_eq!(locks.stats().lost, 0);
    }
}

/// The last retry of the delay is a plain release.
async fn delay_that_ends_in_the_pause_frees_the_new_primary() {
    let service = Service::start();
    let locks = service.manager().await;

    let call = timeout(ms(100), locks.run("job", &PATIENT, async |_| pending::<()>().await));
    let (dropped, ()) = tokio::join!(biased; call, service.begin_soon());
    assert!(dropped.is_err());

    sleep(3 * SECOND).await;
    service.switch().await;
    sleep(ms(300)).await;
    assert_eq!(service.new.cli(&["EXISTS", "job"]), "0");
}

async fn caller_waits_until_the_new_primary_has_its_record() {
    let service = Service::start();
    let locks = service.manager().await;

    let payment = async {
        pay(&locks, PATIENT).await;
        assert_eq!(service.new.cli(&["GET", RECORD]), "1");
    };
    let failover = async {
        service.begin_soon().await;
        sleep(SECOND).await;
        service.switch().await;
    };
    tokio::join!(biased; payment, failover);
}

async fn shutdown_in_the_pause_leaves_the_record_on_the_new_primary() {
    let service = Service::start();
    let locks = service.manager().await;

    let shutdown = async {
        sleep(ms(150)).await;
        timeout(SECOND, locks.shutdown()).await.expect("it ends with the pause");
    };
    let failover = async {
        service.begin_soon().await;
        sleep(ms(600)).await;
        service.switch().await;
    };
    tokio::join!(biased; pay(&locks, PATIENT), shutdown, failover);

    assert_eq!(service.new.cli(&["GET", RECORD]), "1");
    assert_eq!(service.new.cli(&["EXISTS", "pay"]), "0");
}
