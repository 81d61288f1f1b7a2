//! Managers that are far from the server take longer turns, which must starve no other caller.

use std::{cell::Cell, time::Duration};

use cache_lock::{LockManager, LockOptions};
use futures_util::future::join_all;
use test_support::{Proxy, RedisServer, simulation::ROUND_TRIP};
use tokio::time::{Instant, sleep};

use crate::common::{
    simulated::{ms, simulated},
    store::PATIENT,
};

simulated! {
    alone:
        #[cfg(feature = "heavy")] lone_caller_beside_many_busy_managers_is_served_within_the_default_timeout,
        #[cfg(feature = "heavy")] longer_turns_add_no_long_body_to_a_round_of_near_managers,
        #[cfg(feature = "heavy")] longer_turns_add_no_long_body_to_a_round_of_many_distant_managers,
        one_slow_section_makes_no_caller_of_its_process_time_out,
        #[cfg(feature = "heavy")] slow_first_section_makes_no_caller_of_its_process_time_out,
        #[cfg(feature = "heavy")] near_manager_keeps_its_share_beside_distant_ones,
        distant_queue_without_pushes_serves_its_callers_and_lets_pollers_in;
}

const BODY: Duration = ms(10);

/// A manager with callers that each lock in a loop.
struct Process {
    locks: LockManager,
    sections: Cell<u32>,
    _path: Proxy,
}

impl Process {
    async fn connect(server: &RedisServer, user: &str, round_trip: Duration) -> Self {
        let path = Proxy::with_latency(server.port(), (round_trip - ROUND_TRIP) / 2);
        let url = format!("redis://{user}:word@127.0.0.1:{}", path.port());
        let locks = LockManager::connect(&url).await.expect("the server runs");

        Self { locks, sections: Cell::new(0), _path: path }
    }

    async fn run(&self, callers: usize, options: LockOptions) {
        self.run_bodies(callers, options, || BODY).await;
    }

    async fn run_bodies(&self, callers: usize, options: LockOptions, body: impl Fn() -> Duration) {
        let caller = async |_| loop {
            let _guard = self.locks.acquire("room", &options).await.expect("it gets its turn");
            sleep(body()).await;
            self.sections.set(self.sections.get() + 1);
        };

        join_all((0..callers).map(caller)).await;
    }
}

fn server() -> RedisServer {
    let server = RedisServer::builder().user("pushes", "word", "~* &* +@all");
    server.user("polling", "word", "~* +@all -@pubsub").start()
}

/// Runs `test` while `load` goes on.
async fn beside<T>(load: impl Future<Output = T>, test: impl Future<Output = ()>) {
    tokio::select! {
        biased;
        _ = load => unreachable!("the callers never end"),
        () = test => {}
    }
}

#[cfg(feature = "heavy")]
async fn lone_caller_beside_many_busy_managers_is_served_within_the_default_timeout() {
    let server = server();
    let busy = join_all((0..24).map(|_| Process::connect(&server, "pushes", ms(20)))).await;
    let lone = Process::connect(&server, "pushes", ms(20)).await;

    let visits = async {
        for _ in 0..4 {
            sleep(ms(100)).await;
            drop(lone.locks.lock("room").await.expect("a round takes less than 2 s"));
        }
    };
    beside(join_all(busy.iter().map(|process| process.run(4, PATIENT))), visits).await;
}

/// Busy managers whose bodies are short or long at random.
struct MixedLoad {
    managers: usize,
    callers: usize,
    round_trip: Duration,
    bodies: [Duration; 2],
}

impl MixedLoad {
    /// Returns how many of a lone caller's calls time out.
    async fn refused_visits(&self, calls: usize, timeout: Duration) -> usize {
        let server = server();
        let connect = || Process::connect(&server, "pushes", self.round_trip);
        let busy = join_all((0..self.managers).map(|_| connect())).await;
        let lone = connect().await;

        let body = || self.bodies[usize::from(fastrand::bool())];
        let load = busy.iter().map(|process| process.run_bodies(self.callers, PATIENT, body));

        let mut refused = 0;
        let visits = async {
            for _ in 0..calls {
                sleep(ms(100)).await;
                match lone.locks.acquire("room", &LockOptions::new().timeout(timeout)).await {
                    Ok(guard) => drop(guard),
                    Err(error) if error.is_contended() => refused += 1,
                    Err(error) => panic!("{error}"),
                }
            }
        };
        beside(join_all(load), visits).await;

        refused
    }
}

/// About a quarter of the calls meet a round that outlasts their timeout in any case.
#[cfg(feature = "heavy")]
async fn longer_turns_add_no_long_body_to_a_round_of_near_managers() {
    let bodies = [ms(20), ms(200)];
    let load = MixedLoad { managers: 3, callers: 3, round_trip: ROUND_TRIP, bodies };

    let refused = load.refused_visits(100, ms(500)).await;
    assert!(refused <= 35, "{refused} calls were refused");
}

#[cfg(feature = "heavy")]
async fn longer_turns_add_no_long_body_to_a_round_of_many_distant_managers() {
    let bodies = [ms(2), ms(100)];
    let load = MixedLoad { managers: 16, callers: 4, round_trip: ms(20), bodies };

    let refused = load.refused_visits(40, ms(2000)).await;
    assert!(refused <= 2, "{refused} calls were refused");
}

/// Runs four distant managers with 16 callers each and the default timeout. One manager's section
/// with this number takes 300 ms. A caller that times out fails the test.
async fn run_with_slow_section(number: u32) {
    let server = server();
    let all = join_all((0..4).map(|_| Process::connect(&server, "pushes", ms(20)))).await;

    let load = all.iter().enumerate().map(|(position, process)| {
        let is_slow = move || position == 0 && process.sections.get() == number;
        let body = move || if is_slow() { ms(300) } else { ms(1) };
        process.run_bodies(16, LockOptions::new(), body)
    });
    beside(join_all(load), sleep(ms(8000))).await;

    assert!(all[0].sections.get() > number + 16, "each caller has had a section since");
}

async fn one_slow_section_makes_no_caller_of_its_process_time_out() {
    run_with_slow_section(100).await;
}

/// A first section is often slow, since it opens connections and fills caches.
#[cfg(feature = "heavy")]
async fn slow_first_section_makes_no_caller_of_its_process_time_out() {
    run_with_slow_section(0).await;
}

#[cfg(feature = "heavy")]
async fn near_manager_keeps_its_share_beside_distant_ones() {
    let server = server();
    let round_trips = [ROUND_TRIP, ms(20), ms(20)];
    let all = join_all(round_trips.map(|time| Process::connect(&server, "pushes", time))).await;

    beside(join_all(all.iter().map(|process| process.run(16, PATIENT))), sleep(ms(5000))).await;

    let sections = Vec::from_iter(all.iter().map(|process| process.sections.get()));
    let total: u32 = sections.iter().sum();
    assert!(sections.iter().all(|own| own * 4 >= total), "{sections:?}");
}

async fn distant_queue_without_pushes_serves_its_callers_and_lets_pollers_in() {
    let server = server();
    let process = Process::connect(&server, "polling", ms(60)).await;

    let other_library = async {
        for _ in 0..10 {
            sleep(ms(1000)).await;

            let start = Instant::now();
            while server.cli(&["SET", "room", "theirs", "NX", "PX", "5"]) != "OK" {
                sleep(ms(10)).await;
            }
            assert!(start.elapsed() < ms(750), "three periods have passed without a yield");
        }
    };
    beside(process.run(16, LockOptions::new()), other_library).await;
}
