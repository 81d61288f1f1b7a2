//! Servers that stall, and processes that cannot reach them.

use test_support::{Fault, Proxy};
use tokio::{task::JoinSet, time::Instant};

use super::*;
use crate::common::simulated::ms;

simulated! {
    alone:
        #[cfg(feature = "heavy")] stall_fails_no_call,
        #[cfg(feature = "heavy")] refused_writes_fail_no_call,
        member_reads_its_group_when_its_inbox_opens,
        members_wait_for_a_leader_whose_record_expired_in_a_stall,
        #[cfg(feature = "heavy")] member_that_is_cut_off_gets_its_result_under_its_enclosing_lock,
        #[cfg(feature = "heavy")] member_gives_up_on_an_unreachable_server;
}

const STALL: Duration = Duration::from_secs(7);

#[cfg(feature = "heavy")]
async fn stall_fails_no_call() {
    assert_no_call_fails(async |_, proxy| {
        proxy.set_both(Fault::Hold);
        sleep(STALL).await;
        proxy.pass();
    })
    .await;
}

/// The members can still read, but their leader can neither renew nor finish its group.
#[cfg(feature = "heavy")]
async fn refused_writes_fail_no_call() {
    assert_no_call_fails(async |server, _| refuse_writes(server, ms(8000)).await).await;
}

/// The outage begins in each millisecond of a group's life.
async fn assert_no_call_fails(outage: impl AsyncFn(&RedisServer, &Proxy)) {
    for begins in 0..24 {
        let server = RedisServer::start();
        let proxy = Proxy::start(server.port());
        let shop = Shop::slow(ms(5));

        let mut managers = Vec::new();
        for _ in 0..4 {
            managers.push(connect_through(&server, &proxy).await);
        }

        let mut calls = JoinSet::new();
        for (buyer, locks) in (0..60).zip(managers.iter().cycle()) {
            let call = shop.call(locks, &[buyer]);
            calls.spawn(async move {
                sleep(ms(buyer.into())).await;
                assert_eq!(call.await.expect("the server has recovered"), [buyer * 10]);
            });
        }

        sleep(ms(20 + begins)).await;
        outage(&server, &proxy).await;
        calls.join_all().await;

        let mut served = shop.groups().concat();
        served.sort_unstable();
        assert_eq!(served, Vec::from_iter(0..60));
    }
}

/// The verdict is pushed just before a new member subscribes.
async fn member_reads_its_group_when_its_inbox_opens() {
    let store = TestStore::redis();
    let shop = Shop::open();
    let ([leader, ..], holder) = gathering(&store).await;
    let server = server_of(&store);
    let proxy = Proxy::start(server.port());
    let member = connect_through(server, &proxy).await;

    let of_inbox = Proxy::start(server.port());
    of_inbox.set_both(Fault::Hold);
    proxy.lead_to(of_inbox.port());

    let first = shop.post(server, &leader, &[1], 4).await;
    let second = shop.post(server, &member, &[2], 3).await;
    drop(holder);
    sold(first).await;
    sleep(ms(10)).await;
    assert!(!second.is_finished());

    let subscribed = Instant::now();
    of_inbox.pass();
    assert_eq!(sold(second).await, [20]);
    assert!(subscribed.elapsed() < ms(20), "{:?}", subscribed.elapsed());
}

async fn members_wait_for_a_leader_whose_record_expired_in_a_stall() {
    let store = TestStore::redis();
    let shop = Shop::slow(STALL + 2 * GROUP_LIFETIME);
    let ([leader, member, _], holder) = gathering(&store).await;
    let server = server_of(&store);

    let first = shop.post(server, &leader, &[1], 4).await;
    let second = shop.post(server, &member, &[2], 3).await;
    drop(holder);
    eventually("the body runs", || !shop.groups().is_empty()).await;

    server.stop();
    sleep(STALL).await;
    server.cont();

    assert_eq!([sold(first).await, sold(second).await], [[10], [20]]);
    assert_eq!(shop.groups(), [[1, 2]]);
}

#[cfg(feature = "heavy")]
async fn member_that_is_cut_off_gets_its_result_under_its_enclosing_lock() {
    for runs_during_outage in [true, false] {
        let store = TestStore::redis();
        let shop = Shop::open();
        let ([leader, other, _], holder) = gathering(&store).await;
        let server = server_of(&store);
        let proxy = Proxy::start(server.port());
        let member = connect_through(server, &proxy).await;

        let _first = shop.post(server, &leader, &[1], 4).await;
        let second = tokio::spawn(as_user(member, Arc::clone(&shop)));
        wait_for_room(server, 3).await;

        proxy.refuse();
        if runs_during_outage {
            drop(holder);
            sleep(STALL).await;
            proxy.pass();
        } else {
            sleep(STALL).await;
            proxy.pass();
            sleep(STALL).await;
            assert!(other.try_lock("user").await.expect("the server runs").is_none());
            drop(holder);
        }

        assert_eq!(sold(second).await, [20]);
        assert_eq!(shop.groups(), [[1, 2]]);
    }
}

#[cfg(feature = "heavy")]
async fn member_gives_up_on_an_unreachable_server() {
    for timeout in [ms(2000), ms(40_000)] {
        let store = TestStore::redis();
        let shop = Shop::open();
        let ([leader, member, _], _holder) = gathering(&store).await;
        let server = server_of(&store);
        let call = |locks| sell(locks, PATIENT.timeout(timeout), Arc::clone(&shop), vec![1]);

        tokio::spawn(call(leader.clone()));
        wait_for_room(server, 4).await;
        let start = Instant::now();
        let second = tokio::spawn(call(member));
        wait_for_room(server, 3).await;

        server.kill();
        assert!(is_group_failed(&second.await.expect("no panic"), "cannot reach"));

        let bound = timeout.max(VERDICT_LIFETIME);
        let waited = start.elapsed();
        assert!((bound..bound + ms(500)).contains(&waited), "{waited:?}");
        eventually("the leader gives up too", || leader.in_hand().keys == 0).await;
    }
}
