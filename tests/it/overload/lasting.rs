//! Ten times a key's capacity, from clients that wait 5 s.

use std::{assert_matches, time::Duration};

use cache_lock::{LockError, LockManager, LockOptions, OnDrop, cache_lock};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use crate::common::{
    log::Log,
    simulated::{ms, simulated},
    store::{PATIENT, TestStore},
    waiters::wait_until_idle,
};

simulated! {
    [redis]:
        #[cfg(feature = "heavy")] limit_keeps_the_capacity,
        #[cfg(feature = "heavy")] without_a_limit_the_log_reports_the_overload,
        #[cfg(feature = "heavy")] shorter_timeout_keeps_the_capacity,
        overload_is_reported_although_each_drop_pauses_the_key,
        rare_late_drops_are_no_overload,
        #[cfg(feature = "heavy")] twenty_drops_right_after_a_long_wait_are_an_overload,
        calls_count_until_their_group_starts,
        calls_of_a_member_count_until_their_results_arrive;
}

const BODY: Duration = ms(200);
const CLIENT_TIMEOUT: Duration = ms(5000);
const OPTIONS: LockOptions = PATIENT.timeout(CLIENT_TIMEOUT);
/// The queue has its final length after this time.
const WARM_UP: Duration = ms(6000);
const MEASURED: Duration = ms(6000);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Plain,
    Finish,
    Combine,
    Fleet,
}

#[cache_lock(prefix = "hot", options = options)]
async fn plain(options: LockOptions) -> Result<(), LockError> {
    sleep(BODY).await;
    Ok(())
}

#[cache_lock(prefix = "hot", options = options, on_drop = "finish")]
async fn finished(options: LockOptions) -> Result<(), LockError> {
    sleep(BODY).await;
    Ok(())
}

#[cache_lock(prefix = "hot", options = options, combine = items, combine_at_most = 10)]
async fn combined(
    #[lock_shared] options: LockOptions,
    items: Vec<u8>,
) -> Result<Vec<u8>, LockError> {
    sleep(BODY).await;
    Ok(items)
}

#[cache_lock(prefix = "hot", options = options, combine = items, combine_at_most = 10, fleet = "v1")]
async fn in_fleet(
    #[lock_shared] options: LockOptions,
    items: Vec<u8>,
) -> Result<Vec<u8>, LockError> {
    sleep(BODY).await;
    Ok(items)
}

impl Kind {
    async fn call(self, locks: LockManager, options: LockOptions) -> Result<(), LockError> {
        match self {
            Self::Plain => locks.scope(plain(options)).await,
            Self::Finish => locks.scope(finished(options)).await,
            Self::Combine => locks.scope(combined(options, vec![1])).await.map(drop),
            Self::Fleet => locks.scope(in_fleet(options, vec![1])).await.map(drop),
        }
    }

    fn time_for_each_call(self) -> Duration {
        if matches!(self, Self::Plain | Self::Finish) { BODY } else { BODY / 10 }
    }
}

#[derive(Debug, Default)]
struct Report {
    /// The calls that were served in time, as a share of the capacity.
    served: f64,
    slowest_refusal: Duration,
    most_open_calls: usize,
}

async fn overload(store: &TestStore, kind: Kind, processes: usize, options: LockOptions) -> Report {
    let mut managers = Vec::new();
    for _ in 0..processes {
        managers.push(store.manager().await);
    }

    let start = Instant::now();
    let mut clients = JoinSet::new();
    let mut report = Report::default();
    for locks in managers.iter().cycle().take_while(|_| start.elapsed() < WARM_UP + MEASURED) {
        let arrived = Instant::now();
        let call = timeout(CLIENT_TIMEOUT, kind.call(locks.clone(), options));
        clients.spawn(async move { (call.await, arrived.elapsed()) });
        sleep(kind.time_for_each_call() / 10).await;

        while let Some(client) = clients.try_join_next() {
            match client.expect("no panic") {
                (Ok(Ok(())), _) if start.elapsed() > WARM_UP => {
                    report.served += kind.time_for_each_call().div_duration_f64(MEASURED);
                }
                (Ok(Err(error)), waited) => {
                    assert!(error.is_contended(), "{error}");
                    report.slowest_refusal = report.slowest_refusal.max(waited);
                }
                _ => {}
            }
        }
        report.most_open_calls = report.most_open_calls.max(clients.len());
    }

    let other = managers[0].acquire("cold", &options).await.expect("another key is free");
    assert!(other.waited() < ms(10), "{:?}", other.waited());
    drop(other);

    clients.join_all().await;
    for locks in managers {
        kind.call(locks.clone(), options).await.expect("the overload has ended");
        wait_until_idle(&locks).await;
    }

    println!("{kind:?}, {processes} processes: {report:?}");
    report
}

fn has_warned(log: &Log) -> bool {
    !log.matching(|record| record.field("warning") == "\"overload\"").is_empty()
}

#[cfg(feature = "heavy")]
async fn limit_keeps_the_capacity(store: TestStore) {
    for (kind, limit, running) in
        [(Kind::Plain, 4, 1), (Kind::Combine, 20, 10), (Kind::Fleet, 20, 10)]
    {
        for processes in [1, 4] {
            let report = overload(&store, kind, processes, OPTIONS.max_waiters(limit)).await;

            assert!(report.served >= 0.9);
            assert_eq!(report.slowest_refusal, Duration::ZERO);
            // One section may begin before the callers of the last one have returned.
            assert!(report.most_open_calls <= processes * limit + 2 * running);
        }
    }
}

#[cfg(feature = "heavy")]
async fn without_a_limit_the_log_reports_the_overload(store: TestStore) {
    for kind in [Kind::Plain, Kind::Finish, Kind::Combine, Kind::Fleet] {
        let log = Log::record();
        let report = overload(&store, kind, 1, OPTIONS.on_drop(OnDrop::Cancel)).await;

        // A group takes the oldest calls, so only single calls are passed over.
        let is_grouped = matches!(kind, Kind::Combine | Kind::Fleet);
        assert!(if is_grouped { report.served < 0.2 } else { report.served >= 0.85 }, "{kind:?}");
        assert!(has_warned(&log), "{kind:?}");
    }
}

#[cfg(feature = "heavy")]
async fn shorter_timeout_keeps_the_capacity(store: TestStore) {
    let log = Log::record();
    let options = OPTIONS.timeout(CLIENT_TIMEOUT - 2 * BODY);

    assert!(overload(&store, Kind::Plain, 4, options).await.served >= 0.9);
    assert!(!has_warned(&log));
}

async fn overload_is_reported_although_each_drop_pauses_the_key(store: TestStore) {
    let log = Log::record();
    let locks = store.manager().await;

    let start = Instant::now();
    while !has_warned(&log) {
        assert!(start.elapsed() < ms(30_000), "the log has no warning");
        tokio::spawn(timeout(CLIENT_TIMEOUT, Kind::Plain.call(locks.clone(), OPTIONS)));
        sleep(BODY / 10).await;
    }
}

async fn rare_late_drops_are_no_overload(store: TestStore) {
    let log = Log::record();
    let locks = store.manager().await;

    for _ in 0..30 {
        let holder = locks.run("hot", &OPTIONS, async |_| sleep(ms(4000)).await);
        let impatient = timeout(ms(4100), Kind::Plain.call(locks.clone(), OPTIONS));

        assert_matches!(tokio::join!(biased; holder, impatient), (Ok(()), Err(_)));
    }
    assert!(!has_warned(&log));
}

#[cfg(feature = "heavy")]
async fn twenty_drops_right_after_a_long_wait_are_an_overload(store: TestStore) {
    // Each call has its own key, so none is passed over.
    let warnings = async |drops: usize, waited: Duration, held: Duration| {
        let log = Log::record();
        let locks = store.manager().await;
        let options = OPTIONS.on_drop(OnDrop::Cancel);

        for key in (0..drops).map(|number| format!("hot:{number}")) {
            let holder = locks.run(&*key, &options, async |_| sleep(waited).await);
            let late =
                timeout(waited + held, locks.run(&*key, &options, async |_| sleep(BODY).await));
            assert_matches!(tokio::join!(biased; holder, late), (Ok(()), Err(_)));
        }

        wait_until_idle(&locks).await;
        log.matching(|record| record.field("warning") == "\"overload\"").len()
    };

    assert_eq!(warnings(19, ms(600), ms(30)).await, 0);
    assert_eq!(warnings(20, ms(600), ms(30)).await, 1);
    assert_eq!(warnings(20, ms(400), ms(30)).await, 0, "the wait is short");
    assert_eq!(warnings(20, ms(600), ms(150)).await, 0, "the body has had its time");
    assert!(warnings(80, ms(600), ms(30)).await < 30, "the warnings are limited");
}

/// Starts three calls with a limit of two, one after another. Returns how many were admitted.
async fn admitted(kind: Kind, locks: &LockManager) -> usize {
    let mut calls = Vec::new();
    for _ in 0..3 {
        calls.push(tokio::spawn(kind.call(locks.clone(), OPTIONS.max_waiters(2))));
        sleep(ms(20)).await;
    }

    calls.iter().filter(|call| !call.is_finished()).count()
}

async fn calls_count_until_their_group_starts(store: TestStore) {
    let locks = store.manager().await;

    for kind in [Kind::Combine, Kind::Fleet] {
        let holder = locks.lock("hot").await.expect("it is free");
        assert_eq!(admitted(kind, &locks).await, 2, "{kind:?}");

        drop(holder);
        sleep(BODY / 4).await;
        assert_eq!(admitted(kind, &locks).await, 2, "{kind:?}");
        wait_until_idle(&locks).await;
    }
}

async fn calls_of_a_member_count_until_their_results_arrive(store: TestStore) {
    let leader = store.manager().await;
    let member = store.manager().await;
    let holder = leader.lock("hot").await.expect("it is free");
    assert_eq!(admitted(Kind::Fleet, &leader).await, 2);
    assert_eq!(admitted(Kind::Fleet, &member).await, 2);

    drop(holder);
    sleep(BODY / 4).await;
    assert_eq!(admitted(Kind::Fleet, &member).await, 0);

    // The first call starts a group of its own at once.
    sleep(BODY).await;
    assert_eq!(admitted(Kind::Fleet, &member).await, 3);
}
