//! Retention on a real server. The managers here retain for longer than users may set, so a
//! retention never ends by itself.

use std::{sync::Arc, time::Duration};

use test_support::{LONG_LEASE, RedisServer, wait_until};

use super::manager::{LockManager, LockManagerBuilder};
use crate::types::options::LockOptions;

const MINUTE: Duration = Duration::from_mins(1);
const DEFAULTS: LockOptions = LockOptions::new();
const FENCE: &str = "room:{room}:fence";

struct Pair {
    holder: LockManager,
    rival: LockManager,
    server: RedisServer,
}

fn builder() -> LockManagerBuilder {
    LockManager::builder().timeout(MINUTE).attempt_timeout(MINUTE).expire(LONG_LEASE)
}

impl Pair {
    async fn start() -> Self {
        let server = RedisServer::builder().user("holder", "word", "~* &* +@all").start();
        let holder = builder().expire(LONG_LEASE * 2).connect_lazy(&server.url_of_user("holder"));
        let mut core = Arc::clone(holder.expect("the URL is valid").core());
        Arc::get_mut(&mut core).expect("the manager is new").defaults.retain = LONG_LEASE;

        let rival = builder().connect(&server.url()).await.expect("the server runs");
        // Until its inbox is open, the rival joins no waiting list, so a release publishes nothing.
        assert!(rival.receives_pushes().await.expect("the server replies"));

        let pair = Self { holder: LockManager { core }, rival, server };
        // An inbox that opens ends all retentions. After this hand-off, the holder has handled that
        // event.
        pair.retain(&["first"]);
        drop(pair.rival.lock("first").await.expect("no section runs"));
        pair
    }

    /// Returns once the holder retains these locks. It does so only with an open inbox, and only
    /// soon after its request.
    fn retain(&self, keys: &[&str]) {
        for key in keys {
            // Without an earlier fence, a request reserves only one fencing token.
            self.server.cli(&["SET", &format!("{key}:{{{key}}}:fence"), "1"]);
        }

        wait_until("the locks are retained", || {
            wait_until("the holder is idle", || self.holder.in_hand().keys == 0);

            let before = self.holder.stats().retained;
            pollster::block_on(tokio::task::unconstrained(async {
                let set = self.holder.acquire_all(keys.iter().copied(), &DEFAULTS).await;
                set.expect("the locks are free").release().await.expect("the server replies");
            }));

            self.holder.stats().retained == before + keys.len() as u64
        });
    }

    fn integer(&self, command: &[&str]) -> i64 {
        self.server.cli(command).parse().expect("the reply is an integer")
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn retained_lock_is_reused_without_a_request() {
    let pair = Pair::start().await;
    pair.retain(&["room"]);
    let reserved = pair.integer(&["GET", FENCE]);

    pair.server.stop();
    let guard = pair.holder.lock("room").await.expect("the lock is retained");

    assert_eq!(guard.token().as_i64(), reserved - 998, "the second of 1,000 fencing tokens");
    assert_eq!(pair.holder.stats().reused, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn demanded_lock_is_claimed_with_its_own_lease_and_fencing_token() {
    for is_fenced in [true, false] {
        let pair = Pair::start().await;
        pair.retain(&["room"]);
        let demanded = pair.holder.stats().demanded;
        let last = pair.integer(&["GET", FENCE]);

        let (fence, guard) = if is_fenced {
            let guard = pair.rival.lock("room").await.expect("no section runs");
            assert!(guard.token().as_i64() > last);
            (guard.token().as_i64(), guard.into())
        } else {
            (last, pair.rival.acquire_unfenced("room", &DEFAULTS).await.expect("no section runs"))
        };

        assert_eq!(pair.holder.stats().demanded, demanded + 1);
        assert_eq!(pair.integer(&["GET", FENCE]), fence);
        let left = Duration::from_millis(pair.integer(&["PTTL", "room"]).unsigned_abs());
        assert!(guard.remaining() <= left && left <= LONG_LEASE, "{left:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn demanded_lock_needs_the_confirmation_of_replicas() {
    let pair = Pair::start().await;
    let strict = builder().replicas(1).connect(&pair.server.url()).await.expect("the server runs");
    pair.retain(&["room"]);

    let call = std::thread::spawn({
        let strict = strict.clone();
        move || pollster::block_on(strict.lock("room"))
    });

    let is_blocked = || pair.server.cli(&["INFO", "clients"]).contains("blocked_clients:1");
    wait_until("the claim waits for a replica", is_blocked);
    assert!(!call.is_finished(), "the server has no replica");

    strict.core().queues.close();
    call.join().expect("no panic").expect_err("the call was refused");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn each_lock_of_a_retained_set_is_released_on_demand() {
    let pair = Pair::start().await;
    pair.retain(&["hall", "room"]);
    assert_eq!(pair.server.cli(&["GET", "hall"]), pair.server.cli(&["GET", "room"]));

    for key in ["hall", "room"] {
        let demanded = pair.holder.stats().demanded;
        drop(pair.rival.lock(key).await.expect("no section runs"));
        assert_eq!(pair.holder.stats().demanded, demanded + 1);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn holder_learns_by_a_demanded_release_that_it_may_not_publish() {
    let pair = Pair::start().await;
    pair.retain(&["room"]);

    pair.server.cli(&["ACL", "SETUSER", "holder", "-publish"]);
    drop(pair.rival.lock("room").await.expect("the rival retries by its timer"));
    wait_until("the release has its reply", || pair.holder.in_hand().keys == 0);

    let _guard = pair.holder.lock("hall").await.expect("the lock is free");
    assert!(pair.server.cli(&["GET", "hall"]).starts_with("cl0:"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn retained_lease_that_is_taken_away_is_not_reused() {
    let pair = Pair::start().await;
    pair.retain(&["room"]);

    pair.rival.force_release("room").await.expect("the server replies").expect("a record");
    wait_until("the retention ends", || pair.holder.in_hand().keys == 0);

    let _guard = pair.rival.lock("room").await.expect("the lock is free");
    assert!(pair.holder.try_lock("room").await.expect("the server replies").is_none());
}

/// The locks of a set share an owner token, and keep it while they are retained.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn ticket_fits_no_other_lock_of_its_set() {
    let pair = Pair::start().await;
    pair.retain(&["one", "two"]);

    let ticket_of = async |key| pair.holder.lock(key).await?.into_ticket().await;
    let tickets = [ticket_of("one").await, ticket_of("two").await];
    let tickets = tickets.map(|ticket| ticket.expect("the lock is held"));
    assert_eq!(pair.holder.stats().reused, 2);

    let forged = tickets[0].to_string().replace(" one", " two").parse().expect("the form is right");
    assert!(pair.rival.adopt(&forged, &DEFAULTS).await.expect_err("a forgery").is_lost());

    for ticket in &tickets {
        drop(pair.rival.adopt(ticket, &DEFAULTS).await.expect("the ticket is valid"));
    }
}
