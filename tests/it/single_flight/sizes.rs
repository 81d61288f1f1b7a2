//! Values of any size are read in few round trips, and delay no renewal.

use std::{ops::Range, pin::pin, time::Duration};

use cache_lock::{LockGuard, LockManager, SingleFlight, single_flight::Recorded};
use futures_util::future::{join_all, select};
use test_support::{Direction, Fault, Proxy, RedisServer, Verdict, simulation};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use crate::common::{
    simulated::{ms, simulated},
    store::{PATIENT, release},
    timing::{assert_at_most, pttl_of},
};

simulated! {
    alone:
        #[cfg(feature = "heavy")] large_values_delay_no_renewal,
        #[cfg(feature = "heavy")] many_values_delay_no_renewal,
        #[cfg(feature = "heavy")] values_that_have_grown_delay_no_renewal,
        cancelled_reads_delay_no_renewal,
        #[cfg(feature = "heavy")] readers_on_a_slow_link_cost_no_lease,
        #[cfg(feature = "heavy")] default_lease_survives_a_sudden_fall_of_the_bandwidth,
        first_renewal_behind_values_needs_no_second_request,
        #[cfg(feature = "heavy")] burst_of_large_reads_leaves_few_replies_on_the_server,
        lagging_replica_repeats_no_work,
        known_size_takes_one_round_trip,
        miss_waits_only_for_its_round_trips,
        #[cfg(feature = "heavy")] many_small_values_take_few_round_trips,
        repeated_burst_takes_one_round_trip,
        #[cfg(feature = "heavy")] hits_of_mixed_sizes_take_one_request,
        one_large_value_does_not_slow_its_prefix,
        large_value_among_small_ones_costs_them_no_round_trip,
        hit_behind_another_read_outlasts_a_short_timeout,
        user_with_the_minimal_rights_reads_each_size,
        value_that_outgrows_its_limit_is_read_whole;
}

const RECORDED: SingleFlight<Recorded> =
    SingleFlight::new().record(Duration::from_mins(10)).lock(PATIENT);

async fn write(locks: LockManager, page: usize, size: usize) {
    let compute = async move || Ok::<_, !>("x".repeat(size));
    let value = locks.single_flight(format!("page:{page}"), &RECORDED, compute).await;
    assert_eq!(value.expect("the server runs").len(), size);
}

async fn read(locks: LockManager, page: usize, size: usize) {
    let compute = async || Err::<String, _>("it is not recorded");
    let value = locks.single_flight(format!("page:{page}"), &RECORDED, compute).await;
    assert_eq!(value.expect("it is recorded").len(), size);
}

async fn for_each<F: Future<Output = ()> + Send + 'static>(
    pages: impl IntoIterator<Item = usize>,
    call: impl Fn(usize) -> F,
) {
    pages.into_iter().map(call).collect::<JoinSet<_>>().join_all().await;
}

async fn connect(server: &RedisServer, port: u16) -> LockManager {
    LockManager::connect(&server.url_through(port)).await.expect("it runs")
}

/// Its link carries 5 MB a second, so 10 MB ahead of a renewal would lose the guard.
async fn holder_on_a_narrow_link(server: &RedisServer) -> (LockManager, LockGuard, Proxy) {
    let link = Proxy::with_bandwidth(server.port(), 5_000_000);
    let locks = connect(server, link.port()).await;

    let short = PATIENT.expire(Duration::from_secs(2));
    let guard = locks.acquire("room", &short).await.expect("it is free");
    (locks, guard, link)
}

async fn assert_still_held(guard: LockGuard) {
    assert!(timeout(ms(3000), guard.lost()).await.is_err());
    release(guard).await;
}

async fn values_delay_no_renewal(values: usize, size: usize) {
    let server = RedisServer::start();

    let (writer, guard, _link) = holder_on_a_narrow_link(&server).await;
    for_each(0..values, |page| write(writer.clone(), page, size)).await;
    assert_still_held(guard).await;

    // The second round knows the size.
    let (reader, guard, _link) = holder_on_a_narrow_link(&server).await;
    for _ in 0..2 {
        for_each(0..values, |page| read(reader.clone(), page, size)).await;
    }
    assert_still_held(guard).await;
}

#[cfg(feature = "heavy")]
async fn large_values_delay_no_renewal() {
    values_delay_no_renewal(20, 1_000_000).await;
}

/// These are small enough to be read before their size is known.
#[cfg(feature = "heavy")]
async fn many_values_delay_no_renewal() {
    values_delay_no_renewal(1500, 16_000).await;
}

#[cfg(feature = "heavy")]
async fn values_that_have_grown_delay_no_renewal() {
    let server = RedisServer::start();
    let writer = connect(&server, server.port()).await;
    write(writer.clone(), 0, 10).await;
    for_each(1..400, |page| write(writer.clone(), page, 60_000)).await;

    let (reader, guard, _link) = holder_on_a_narrow_link(&server).await;
    read(reader.clone(), 0, 10).await;
    for_each(1..400, |page| read(reader.clone(), page, 60_000)).await;
    assert_still_held(guard).await;
}

/// Each read is alone, although the replies to the earlier ones are still on their way.
async fn cancelled_reads_delay_no_renewal() {
    let server = RedisServer::start();
    write(connect(&server, server.port()).await, 0, 1_000_000).await;

    let (reader, guard, _link) = holder_on_a_narrow_link(&server).await;
    read(reader.clone(), 0, 1_000_000).await;
    for _ in 0..40 {
        timeout(ms(5), read(reader.clone(), 0, 1_000_000)).await.expect_err("it takes 200 ms");
    }
    assert_still_held(guard).await;
}

async fn read_repeatedly(locks: &LockManager, pages: Range<usize>, size: usize, times: usize) {
    for_each(pages, |page| {
        let locks = locks.clone();
        async move {
            for _ in 0..times {
                read(locks.clone(), page, size).await;
            }
        }
    })
    .await;
}

/// Small hits hardly wait even on such a link, and after a large value each counts as large. That must
/// not let more of the large ones through.
#[cfg(feature = "heavy")]
async fn readers_on_a_slow_link_cost_no_lease() {
    let server = RedisServer::start();
    let writer = connect(&server, server.port()).await;
    for_each(0..40, |page| write(writer.clone(), page, 60_000)).await;
    for_each(40..80, |page| write(writer.clone(), page, 10)).await;

    for (large_hits, small_hits) in [(0, 0), (0, 20), (1, 3)] {
        let link = Proxy::with_latency(server.port(), ROUND_TRIP / 2);
        link.set_bandwidth(800_000);
        let locks = connect(&server, link.port()).await;
        let guard = locks.acquire("room", &PATIENT.expire(ms(2000))).await.expect("it is free");

        read_repeatedly(&locks, 0..1, 60_000, large_hits).await;
        read_repeatedly(&locks, 40..80, 10, small_hits).await;
        read_repeatedly(&locks, 0..40, 60_000, 4).await;
        assert_still_held(guard).await;
    }
}

/// The window is at its largest, and the server has yet to learn the script of a renewal.
#[cfg(feature = "heavy")]
async fn default_lease_survives_a_sudden_fall_of_the_bandwidth() {
    for fall in [1, 5, 9] {
        let server = RedisServer::start();
        let link = Proxy::with_latency(server.port(), ms(1));
        let locks = connect(&server, link.port()).await;
        for_each(0..200, |page| write(locks.clone(), page, 60_000)).await;
        read_repeatedly(&locks, 0..200, 60_000, 2).await;

        // The first renewal comes just after the fall.
        let guard = locks.lock("room").await.expect("it is free");
        sleep(ms(3200)).await;

        let options = RECORDED.lock(PATIENT.timeout(ms(2000)));
        let reader = async |page| {
            let compute = async || Err::<String, _>("it is recorded");
            loop {
                // A few calls time out.
                let _ = locks.single_flight(format!("page:{page}"), &options, compute).await;
            }
        };
        let slow_down = async {
            sleep(ms(fall)).await;
            link.set_bandwidth(800_000);

            for _ in 0..150 {
                sleep(ms(100)).await;
                assert!(guard.remaining() > ms(1000), "after a fall at {fall} ms");
            }
        };

        select(pin!(join_all((0..200).map(reader))), pin!(slow_down)).await;
    }
}

/// Without its text, the server would first reply that it does not know the script.
async fn first_renewal_behind_values_needs_no_second_request() {
    let server = RedisServer::start();
    let link = Proxy::start(server.port());
    let locks = connect(&server, link.port()).await;
    for_each(0..20, |page| write(locks.clone(), page, 60_000)).await;
    read_repeatedly(&locks, 0..20, 60_000, 1).await;

    let _guard = locks.acquire("room", &PATIENT.expire(ms(3000))).await.expect("it is free");
    sleep(ms(800)).await;
    link.set(Direction::Replies, Fault::Hold);
    let reads = timeout(ms(500), read_repeatedly(&locks, 0..20, 60_000, 1));
    reads.await.expect_err("the replies are held");

    assert!(pttl_of(&server, "room") > ms(2500));
}

/// The server keeps each reply until it has been sent.
#[cfg(feature = "heavy")]
async fn burst_of_large_reads_leaves_few_replies_on_the_server() {
    let server = RedisServer::start();
    let link = Proxy::with_latency(server.port(), ms(1));
    let locks = connect(&server, link.port()).await;
    for_each(0..200, |page| write(locks.clone(), page, 900_000)).await;
    read_repeatedly(&locks, 0..20, 900_000, 3).await;

    link.set(Direction::Replies, Fault::Hold);
    let before = server.calls("get");
    let _ = timeout(ms(500), read_repeatedly(&locks, 0..200, 900_000, 1)).await;
    assert!((server.calls("get") - before) * 900_000 <= 10_000_000);
}

async fn lagging_replica_repeats_no_work() {
    let server = RedisServer::start();
    let proxy = Proxy::with_rule(server.port(), |command, _| match command {
        [name, _, rest @ ..] if name.starts_with("GET") => {
            Verdict::Instead([&[name.clone(), "not replicated yet".to_owned()], rest].concat())
        }
        _ => Verdict::Pass,
    });
    let locks = connect(&server, proxy.port()).await;

    // The second read knows the size, and so begins with another command.
    for (page, size) in [10, 12_000, 30_000, 1_000_000].into_iter().enumerate() {
        write(locks.clone(), page, size).await;
        read(locks.clone(), page, size).await;
        read(locks.clone(), page, size).await;
    }
}

const ROUND_TRIP: Duration = Duration::from_millis(20);

async fn round_trips(calls: impl Future) -> u128 {
    let started = Instant::now();
    calls.await;
    started.elapsed().as_millis() / ROUND_TRIP.as_millis()
}

async fn known_size_takes_one_round_trip() {
    // Six such values fit into the bytes that the link allows in flight.
    for (size, callers) in [(10, 1), (30_000, 1), (1_000_000, 1), (30_000, 6)] {
        let server = RedisServer::start();
        let link = Proxy::with_latency(server.port(), ROUND_TRIP / 2);
        let locks = connect(&server, link.port()).await;
        for_each(0..callers, |page| write(locks.clone(), page, size)).await;
        read(locks.clone(), 0, size).await;

        let hits = for_each(0..callers, |page| read(locks.clone(), page, size));
        assert_eq!(round_trips(hits).await, 1, "{callers} of {size} bytes");
    }
}

async fn miss_waits_only_for_its_round_trips() {
    let server = RedisServer::start();
    let link = Proxy::with_latency(server.port(), ROUND_TRIP / 2);
    let locks = connect(&server, link.port()).await;
    write(locks.clone(), 0, 10).await;

    let started = Instant::now();
    write(locks, 1, 10).await;
    assert_at_most(started.elapsed(), 5 * (ROUND_TRIP + simulation::ROUND_TRIP));
}

#[cfg(feature = "heavy")]
async fn many_small_values_take_few_round_trips() {
    let server = RedisServer::start();
    let link = Proxy::with_latency(server.port(), ROUND_TRIP / 2);
    let locks = connect(&server, link.port()).await;
    for_each(0..1000, |page| write(locks.clone(), page, 100)).await;
    read(locks.clone(), 0, 100).await;

    let taken = round_trips(for_each(0..1000, |page| read(locks.clone(), page, 100))).await;
    assert!(taken <= 3, "{taken}");
}

async fn repeated_burst_takes_one_round_trip() {
    for (size, callers, earlier) in [(30_000, 16, 2), (5000, 100, 2), (20_000, 100, 5)] {
        let server = RedisServer::start();
        let link = Proxy::with_latency(server.port(), ROUND_TRIP / 2);
        let locks = connect(&server, link.port()).await;
        for_each(0..callers, |page| write(locks.clone(), page, size)).await;
        read_repeatedly(&locks, 0..callers, size, earlier).await;

        let hits = read_repeatedly(&locks, 0..callers, size, 1);
        assert_eq!(round_trips(hits).await, 1, "{callers} of {size} bytes");
    }
}

/// The sizes are log-uniform from 200 B to 50 KB, and in no order.
#[cfg(feature = "heavy")]
async fn hits_of_mixed_sizes_take_one_request() {
    let size = |page: usize| (200.0 * 250_f64.powf((page * 37 % 128) as f64 / 127.0)) as usize;
    let server = RedisServer::start();
    let link = Proxy::with_latency(server.port(), ROUND_TRIP / 2);
    let locks = connect(&server, link.port()).await;
    for_each(0..128, |page| write(locks.clone(), page, size(page))).await;

    let views = || {
        for_each(0..32, |caller| {
            let locks = locks.clone();
            async move {
                for page in (0..20).map(|view| (caller + view * 32) % 128) {
                    read(locks.clone(), page, size(page)).await;
                }
            }
        })
    };
    views().await;

    let before = link.commands();
    views().await;
    let requests = link.commands() - before;
    assert!(requests <= 700, "640 hits took {requests} requests");
}

async fn one_large_value_does_not_slow_its_prefix() {
    let server = RedisServer::start();
    let link = Proxy::with_latency(server.port(), ROUND_TRIP / 2);
    let locks = connect(&server, link.port()).await;
    write(locks.clone(), 0, 50_000).await;
    for_each(1..200, |page| write(locks.clone(), page, 100)).await;
    read(locks.clone(), 0, 50_000).await;

    // At the limit of the large value, they would take 50.
    let taken = round_trips(for_each(1..200, |page| read(locks.clone(), page, 100))).await;
    assert!(taken <= 7, "{taken}");
}

async fn large_value_among_small_ones_costs_them_no_round_trip() {
    let server = RedisServer::start();
    let link = Proxy::with_latency(server.port(), ROUND_TRIP / 2);
    let locks = connect(&server, link.port()).await;
    write(locks.clone(), 0, 50_000).await;
    for_each(1..200, |page| write(locks.clone(), page, 100)).await;

    read_repeatedly(&locks, 1..200, 100, 1).await;
    read(locks.clone(), 0, 50_000).await;
    assert_eq!(round_trips(read_repeatedly(&locks, 1..200, 100, 1)).await, 1);
}

async fn hit_behind_another_read_outlasts_a_short_timeout() {
    let server = RedisServer::start();
    let link = Proxy::with_latency(server.port(), ROUND_TRIP / 2);
    let locks = connect(&server, link.port()).await;
    write(locks.clone(), 0, 10).await;

    let options = RECORDED.lock(PATIENT.timeout(ROUND_TRIP * 3 / 2));
    let hit =
        || locks.single_flight("page:0", &options, async || Err::<String, _>("it is recorded"));
    let hits = join_all((0..3).map(|_| hit())).await;
    assert!(hits.iter().all(Result::is_ok), "{hits:?}");
}

async fn user_with_the_minimal_rights_reads_each_size() {
    let minimum = "resetchannels ~page:* +eval +evalsha +set +get +del +pttl +pexpire +time +info";
    let server = RedisServer::builder().user("app", "word", minimum).start();
    let locks = LockManager::connect(&server.url_of_user("app")).await.expect("it runs");

    for (page, size) in [10, 30_000, 1_000_000].into_iter().enumerate() {
        write(locks.clone(), page, size).await;
        for _ in 0..4 {
            read(locks.clone(), page, size).await;
        }
    }

    let stats = server.cli(&["INFO", "commandstats"]);
    let ranges = stats.lines().find(|line| line.starts_with("cmdstat_getrange"));
    assert!(
        ranges.is_some_and(|line| line.contains("rejected_calls=1,")),
        "it is tried once: {stats}"
    );
}

/// After a small value, the limit is 16 KiB. JSON adds two quotes.
async fn value_that_outgrows_its_limit_is_read_whole() {
    let server = RedisServer::start();

    for (page, size) in (1..).zip([16_381, 16_382, 16_383, 16_384, 100_000]) {
        let locks = connect(&server, server.port()).await;
        write(locks.clone(), 0, 10).await;
        write(locks.clone(), page, size).await;

        read(locks.clone(), 0, 10).await;

        // With `stale`, no second read can hide a value that was cut off.
        let compute = async || Err::<String, _>("it is not recorded");
        let options = RECORDED.stale(ms(1));
        let value = locks.single_flight(format!("page:{page}"), &options, compute).await;
        assert_eq!(value.expect("it is recorded").len(), size);
    }
    assert!(server.calls("getrange") >= 5);
}
