//! A link on a real server, while a thread stalls in it.
//!
//! The search has one thread, so it never lends the socket. These tests force each order of events
//! with breakpoints. They hold the driver while a loan begins, since it would recall the socket from
//! a runtime that a busy machine delays.

use std::{
    sync::{Arc, mpsc},
    thread,
    time::Duration,
};

use redis::{Value, cmd};
use test_support::{LONG_LEASE, RedisServer, eventually, wait_until};
use tokio::runtime::{Builder, Runtime};

use super::{
    BUSY, Link, Priority, Submitted,
    breakpoint::{Before, Stall},
    pipeline::{Pipeline, REPLIES_AT_ONCE},
    reader::REQUESTS_BEFORE_LENDING,
    serving::grace,
};
use crate::{
    driver::Driver,
    redis::{Deployment as _, RedisSettings, RedisStore, route::url, wire::call::Call},
    types::owner::TokenSource,
    util::clock::Instant,
};

/// A timeout that outlasts each wait of a test, so that it cannot end a stall.
const NEVER: Duration = LONG_LEASE;
/// The timeout of a call that is meant to become overdue.
const SOON: Duration = Duration::from_millis(10);
const MINUTE: Duration = Duration::from_mins(1);

struct Setup {
    link: Arc<Link>,
    store: RedisStore,
}

impl Setup {
    /// Returns once the link is connected and its reader is idle on the driver.
    fn new(url: &str, attempt: Duration) -> Self {
        let driver = Arc::new(Driver::new());
        driver.start(std::future::pending).expect("a thread");

        let settings = RedisSettings {
            attempt,
            connect_timeout: NEVER,
            cluster_refresh: NEVER,
            ..RedisSettings::default()
        };
        let parsed = url::parse(url, &settings).expect("a URL");
        let store = RedisStore::new(parsed, settings, driver, Arc::new(TokenSource::new()));
        let link = Arc::clone(&store.nodes.first);
        pollster::block_on(link.connect(Instant::now() + MINUTE)).expect("the server runs");

        let setup = Self { link, store };
        setup.wait_until_driver_reads();
        setup
    }

    /// Runs `task` on the driver's thread, after the task that is running there.
    fn on_driver<T: Send + 'static>(&self, task: impl FnOnce() -> T + Send + 'static) -> T {
        let (sender, output) = mpsc::channel();
        self.link.driver.spawn_background(async move { drop(sender.send(task())) });
        output.recv_timeout(MINUTE).expect("the driver runs")
    }

    /// Holds the driver's thread between two tasks.
    fn hold_driver(&self) -> Stall {
        let (stall, gate) = Stall::new();
        self.link.driver.spawn_background(async move { gate.wait() });
        stall.wait_until_begun();
        stall
    }

    /// Holds the driver's thread when it next gets to `point`.
    fn hold_driver_at(&self, point: Before) -> Stall {
        let (stall, gate) = Stall::new();
        self.on_driver(move || point.set(gate));
        stall
    }

    fn wait_until_driver_reads(&self) {
        wait_until("the reader is idle on the driver", || {
            let hosting = &self.link.state.lock().hosting;
            hosting.is_settled() && !hosting.is_lent() && hosting.reader.is_some()
        });
        // The reader stores its waker before its poll ends.
        self.on_driver(|| ());
    }
}

impl Drop for Setup {
    fn drop(&mut self) {
        self.link.driver.stop();
    }
}

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().expect("a runtime")
}

fn ping(link: &Arc<Link>, priority: Priority, timeout: Duration) -> Submitted {
    link.submit_call(Call::plain(cmd("PING")), priority, timeout)
}

fn pings(link: &Arc<Link>, count: usize) -> Vec<Submitted> {
    (0..count).map(|_| ping(link, Priority::Acquisition, NEVER)).collect()
}

/// Submits enough calls for the link to offer its socket to the current runtime.
fn request_loan(link: &Arc<Link>) -> Vec<Submitted> {
    pings(link, REQUESTS_BEFORE_LENDING as usize)
}

/// Returns a runtime that has the socket and no longer runs. The driver has to be held.
fn lend(link: &Arc<Link>) -> Runtime {
    let host = runtime();
    host.block_on(async {
        for call in request_loan(link) {
            eventually("the lent reader delivers a reply", || call.try_exchange().is_some()).await;
        }
    });

    assert!(link.state.lock().hosting.is_lent());
    host
}

#[track_caller]
fn reply(call: &Submitted) -> Value {
    let mut exchange = None;
    wait_until("the call has an outcome", || {
        exchange = call.try_exchange();
        exchange.is_some()
    });

    let reply = exchange.expect("the wait has ended").reply;
    reply.map_err(|failure| failure.into_error()).expect("the call has a reply")
}

#[track_caller]
fn assert_pong(call: &Submitted) {
    assert_eq!(reply(call), Value::SimpleString("PONG".to_owned()));
}

#[test]
fn caller_that_stalls_after_a_recall_leaves_the_link_a_reader() {
    let server = RedisServer::start();
    let setup = Setup::new(&server.url(), MINUTE);
    let driver = setup.hold_driver();
    let _host = lend(&setup.link);

    // A request from outside the host recalls the socket.
    let (stall, gate) = Stall::new();
    let link = Arc::clone(&setup.link);
    let caller = thread::spawn(move || {
        Before::Spawn.set(gate);
        ping(&link, Priority::Acquisition, NEVER)
    });
    stall.wait_until_begun();
    drop(driver);

    assert_pong(&ping(&setup.link, Priority::Urgent, NEVER));

    // The reader that comes too late must not take the socket from its successor.
    drop(stall);
    assert_pong(&caller.join().expect("it does not panic"));
    assert_pong(&ping(&setup.link, Priority::Urgent, NEVER));
}

#[test]
fn runtime_that_stalls_holds_back_no_renewal() {
    // The renewal is in flight on an idle link, and queued on a busy one.
    for earlier_calls in [0, BUSY] {
        let server = RedisServer::start();
        let setup = Setup::new(&server.url(), MINUTE);

        // To the link, each urgent call of the driver is like a renewal.
        let (driver, gate) = Stall::new();
        let (sender, submitted) = mpsc::channel();
        let link = Arc::clone(&setup.link);
        setup.link.driver.spawn_background(async move {
            let _earlier = pings(&link, earlier_calls);
            sender.send(ping(&link, Priority::Urgent, NEVER)).expect("the test waits");
            gate.wait();
        });
        let renewal = submitted.recv_timeout(MINUTE).expect("the driver runs");

        let (stall, gate) = Stall::new();
        let link = Arc::clone(&setup.link);
        let host = thread::spawn(move || {
            Before::Completion.set(gate);
            let host = runtime();
            host.block_on(async {
                let _calls = request_loan(&link);
                assert_eq!(host.metrics().num_alive_tasks(), 1, "a reader was spawned");
                eventually("that reader exits", || host.metrics().num_alive_tasks() == 0).await;
            });
        });
        wait_until("the host stalls or ends", || stall.has_begun() || host.is_finished());
        drop(driver);

        assert_pong(&renewal);
        assert!(!stall.has_begun(), "the socket was lent while a renewal was pending");
        host.join().expect("it does not panic");
    }
}

#[test]
fn replaced_reader_that_stalls_before_its_write_leaves_no_request_half_sent() {
    /// More than the kernel buffers for a server that does not read.
    const LARGE: usize = 32 << 20;

    let server = RedisServer::start();
    let setup = Setup::new(&server.url(), MINUTE);
    let driver = setup.hold_driver();
    let host = lend(&setup.link);

    let (stall, gate) = Stall::new();
    let link = Arc::clone(&setup.link);
    let host = thread::spawn(move || {
        Before::ReaderWrite.set(gate);
        host.block_on(async { ping(&link, Priority::Acquisition, NEVER).exchange().await });
    });
    stall.wait_until_begun();

    // The driver recalls the socket. Nothing stays in flight, since a reply would wake its reader.
    drop(driver);
    assert_pong(&ping(&setup.link, Priority::Acquisition, NEVER));

    server.stop();
    let mut command = cmd("EXISTS");
    command.arg(vec![b'k'; LARGE]);
    let large = setup.link.submit_call(Call::plain(command), Priority::Acquisition, NEVER);
    setup.wait_until_driver_reads();

    // The old reader finds the socket full, and so becomes the task that the socket wakes.
    drop(stall);
    host.join().expect("it does not panic");
    server.cont();

    assert_eq!(reply(&large), Value::Int(0));
}

#[test]
fn caller_that_stalls_before_its_flush_gets_time_for_the_reply() {
    let server = RedisServer::start();
    let setup = Setup::new(&server.url(), Duration::from_secs(1));
    let first_check = setup.hold_driver_at(Before::Check);
    let second_check = setup.hold_driver_at(Before::Check);
    server.stop();

    let (stall, gate) = Stall::new();
    let link = Arc::clone(&setup.link);
    let caller = thread::spawn(move || {
        Before::Flush.set(gate);
        ping(&link, Priority::Acquisition, SOON)
    });
    stall.wait_until_begun();

    // The call is due, and the supervisor waits for the pipeline for longer than its grace.
    first_check.wait_until_begun();
    drop(first_check);
    thread::sleep(grace(&setup.link) * 2);
    drop(stall);
    let call = caller.join().expect("it does not panic");

    second_check.wait_until_begun();
    assert!(call.try_exchange().is_none(), "the call has failed as soon as it was written");

    server.cont();
    let has_unread = || setup.link.pipeline.lock().as_ref().is_some_and(Pipeline::has_unread);
    wait_until("the reply arrives", has_unread);
    drop(second_check);
    assert_pong(&call);
}

#[test]
fn driver_that_stalls_before_it_reports_a_timeout_keeps_the_late_reply() {
    let server = RedisServer::start();
    let setup = Setup::new(&server.url(), MINUTE);
    let stall = setup.hold_driver_at(Before::Completion);

    server.stop();
    let call = ping(&setup.link, Priority::Acquisition, SOON);
    stall.wait_until_begun();

    // The lent reader delivers the late reply before those of its own calls.
    server.cont();
    let _host = lend(&setup.link);
    drop(stall);
    setup.on_driver(|| ());

    assert_pong(&call);
}

#[test]
fn read_stops_at_its_limit_and_the_next_one_finishes_the_rest() {
    const REST: usize = 10;

    // A Unix socket delivers at once, so all replies are there for the first read.
    let server = RedisServer::start();
    let setup = Setup::new(&server.unix_url(), MINUTE);
    let first_read = setup.hold_driver_at(Before::Completion);
    let driver = setup.hold_driver();

    let executed = server.calls("ping") + (REPLIES_AT_ONCE + REST) as u64;
    let urgent_ping = |_| ping(&setup.link, Priority::Urgent, NEVER);
    let calls: Vec<_> = (0..REPLIES_AT_ONCE + REST).map(urgent_ping).collect();
    setup.link.write_now();
    wait_until("the server executes the calls", || server.calls("ping") >= executed);
    // The server writes its replies before it reads another command.
    server.cli(&["ECHO", "written"]);

    drop(driver);
    first_read.wait_until_begun();
    let state = |pipeline: &Pipeline| (pipeline.load(), pipeline.has_unread());
    assert_eq!(setup.link.pipeline.lock().as_ref().map(state), Some((REST, true)));

    // No further byte arrives that would wake the reader.
    drop(first_read);
    for call in &calls {
        assert_pong(call);
    }
}

#[test]
fn first_request_after_idle_time_is_watched_only_in_a_cluster() {
    for (server, watchers) in [(RedisServer::start(), 0), (RedisServer::cluster_of_one(), 1)] {
        let setup = Setup::new(&server.url(), MINUTE);
        pollster::block_on(setup.store.check(Instant::now() + MINUTE)).expect("the server runs");
        let link = setup.store.nodes.any();
        assert_pong(&ping(&link, Priority::Acquisition, NEVER));

        let is_idle = || link.pipeline.lock().as_ref().is_some_and(Pipeline::has_been_idle);
        wait_until("the link is idle", is_idle);
        let _driver = setup.hold_driver();
        let metrics = link.driver.handle().expect("it has started").metrics();
        let tasks = metrics.num_alive_tasks();

        let _calls = pings(&link, 2);
        assert_eq!(metrics.num_alive_tasks(), tasks + watchers);
    }
}
