//! Failovers whose slot maps are scripted, so that each step happens at a chosen time.

use std::sync::{Arc, Mutex};

use test_support::{Proxy, Verdict, simulation::ROUND_TRIP};
use tokio::time::{Instant, sleep};

use super::*;
use crate::common::simulated::{ms, simulated};

simulated! {
    alone:
        old_primary_is_left_when_the_name_moves_to_the_new_one,
        replica_causes_one_detour_to_an_unreachable_address,
        silent_node_does_not_hold_up_the_slot_map;
}

/// A node that serves all slots, whatever map it reports.
struct Node {
    address: Proxy,
    server: RedisServer,
    script: Arc<Mutex<String>>,
}

impl Node {
    fn start() -> Self {
        let server = RedisServer::cluster_of_one();
        let script = Arc::<Mutex<String>>::default();

        let current = Arc::clone(&script);
        let address = Proxy::with_rule(server.port(), move |words, _| match words.first() {
            Some(name) if name == "CLUSTER" => {
                let script = current.lock().expect("no panic").clone();
                Verdict::Instead(vec!["EVAL".to_owned(), script, "0".to_owned()])
            }
            _ => Verdict::Pass,
        });

        Self { address, server, script }
    }

    /// Each shard has its slots, and the addresses of its primary and its replicas.
    fn report(&self, shards: &[(&str, &[&Proxy])]) {
        let node = |address: &&Proxy| format!("{{'127.0.0.1', {0}, '{0}'}},", address.port());
        let shard = |(slots, nodes): &(&str, &[&Proxy])| {
            format!("{{{slots}, {}}},", String::from_iter(nodes.iter().map(node)))
        };

        let shards = String::from_iter(shards.iter().map(shard));
        *self.script.lock().expect("no panic") = format!("return {{{shards}}}");
    }

    fn url(&self) -> String {
        self.server.url_through(self.address.port())
    }
}

async fn old_primary_is_left_when_the_name_moves_to_the_new_one() {
    let name = Node::start();
    let new = RedisServer::cluster_of_one();

    // As behind a tunnel, only the name leads to a node.
    let [of_old, of_new] = [&name.server, &new].map(|node| Proxy::start(node.port()));
    of_old.refuse();
    of_new.refuse();

    name.report(&[("0, 16383", &[&of_old, &of_new])]);
    let locks = LockManager::connect(&name.url()).await.expect("it runs");
    release(first_try(&locks, "room:1").await).await;

    new.cli(&["SET", "room:1", "rival", "EX", "3600"]);
    name.report(&[("0, 16383", &[&of_new, &of_old])]);
    name.address.lead_to(new.port());
    sleep(ms(41_000)).await;

    assert!(locks.try_lock("room:1").await.expect("the primary replies").is_none());
}

async fn replica_causes_one_detour_to_an_unreachable_address() {
    for make_unreachable in [Proxy::refuse, Proxy::swallow] {
        let name = Node::start();
        let announced = Proxy::start(name.server.port());
        make_unreachable(&announced);
        name.report(&[("0, 16383", &[&announced])]);
        let locks = LockManager::connect(&name.url()).await.expect("it runs");
        release(first_try(&locks, "room:1").await).await;

        // Only its role matters, so its own primary does not exist.
        let replica = RedisServer::start();
        let absent = RedisServer::start().port().to_string();
        replica.cli(&["REPLICAOF", "127.0.0.1", &absent]);

        name.address.lead_to(replica.port());
        locks.receives_pushes().await.expect("the inbox opens");
        name.address.lead_to(name.server.port());

        let start = Instant::now();
        let mut delayed_at = Vec::new();
        while start.elapsed() < ms(30_000) {
            let tried = locks.try_lock("room:1").await;
            if !tried.is_ok_and(|guard| guard.is_some_and(|guard| guard.waited() <= 2 * ROUND_TRIP))
            {
                delayed_at.push(start.elapsed());
            }
            sleep(ms(100)).await;
        }

        assert!(delayed_at.last().is_some_and(|last| *last < ms(5000)), "{delayed_at:?}");
    }
}

/// The only node that knows the new map refuses connections when the load begins.
async fn silent_node_does_not_hold_up_the_slot_map() {
    let [seed, old, new] = [(); 3].map(|()| Node::start());
    for node in [&seed, &old] {
        node.report(&[("0, 0", &[&seed.address]), ("1, 16383", &[&old.address])]);
    }
    let locks = LockManager::connect(&seed.url()).await.expect("it runs");
    release(first_try(&locks, "room:1").await).await;
    sleep(ms(3000)).await;

    for node in [&seed, &new] {
        node.report(&[("0, 0", &[&seed.address]), ("1, 16383", &[&new.address])]);
    }
    old.address.swallow();
    seed.address.refuse();
    let comes_back = async {
        sleep(ms(1500)).await;
        seed.address.pass();
    };

    let (guard, ()) = tokio::join!(biased; hold(&locks, "room:1", &PATIENT), comes_back);
    assert!(guard.waited() < ms(2500), "{:?}", guard.waited());
}
