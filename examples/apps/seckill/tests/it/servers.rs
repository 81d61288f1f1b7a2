//! Runs on a real Redis and MongoDB, in one process and in several.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::command::{SMALL_SALE, json, number, prose, seckill, sound_row, start};
use mongodb::Client;
use mongodb::bson::doc;
use seckill::sale::model::{Item, Order};
use test_support::{
    Cluster, Data, MongoServer, Output, Proxy, RedisServer, ReplicatedRedis, Verdict, wait_until,
};

const FENCED: [&str; 3] = ["fenced", "combined", "fleet"];

/// Runs `seckill` on these servers.
pub(crate) fn on(redis: &RedisServer, arguments: &[&str]) -> Output {
    let redis = redis.url();
    let mut all = vec!["--redis", &redis, "--mongodb", MongoServer::start().uri()];
    all.extend(arguments);
    seckill(&all)
}

/// The keys that remain in Redis, apart from fences.
fn locks_left(redis: &RedisServer) -> Vec<String> {
    let keys = redis.cli(&["KEYS", "*"]);
    keys.lines().filter(|key| !key.ends_with(":fence")).map(str::to_owned).collect()
}

#[test]
fn all_modes_in_one_process() {
    let redis = RedisServer::start();
    let output = on(&redis, &[&SMALL_SALE[..], &["--json"]].concat());
    assert_eq!(output.code, Some(0), "{output:?}");

    let report = json(&output);
    let rows = report["modes"].as_array().expect("it is an array");
    assert!(number(&rows[0], "oversold") > 0, "{report}");
    for row in &rows[1..] {
        let numbers =
            ["sold", "left", "oversold", "turned_away", "errors"].map(|name| number(row, name));
        assert_eq!(numbers, [120, 0, 0, 80, 0], "{row}");
    }

    for row in rows {
        let commands = row["redis_commands_per_purchase"].as_f64().expect("Redis counts");
        let locked = row["mode"] != "naive" && row["mode"] != "atomic";
        let local = row["local_hand_over_share"].as_f64();
        // A hand-over needs no command. Any other acquisition needs at least one, and so does each
        // item's final release.
        assert!(if locked { commands > 0.0 } else { commands == 0.0 }, "{row}");
        assert_eq!(local.is_some(), locked, "{row}");
        let group = row["buyers_per_group"].as_f64().unwrap_or(1.0);
        assert!(local.is_none_or(|local| (1.0 - local) / group < commands), "{row}");
    }

    assert_eq!(locks_left(&redis), [""; 0]);
}

#[test]
fn several_processes_sell_every_unit_once() {
    let redis = RedisServer::start();
    for mode in ["lock", "fenced", "atomic"] {
        let sale = ["--mode", mode, "--processes", "4", "--buyers", "400", "--stock", "120"];
        let row = sound_row(&on(&redis, &[&sale[..], &["--json"]].concat()));
        let numbers = ["sold", "left", "turned_away", "errors"].map(|name| number(&row, name));
        assert_eq!(numbers, [240, 0, 160, 0], "{mode}");
        if mode == "atomic" {
            continue;
        }

        let processes = row["processes"].as_array().expect("it is an array");
        assert_eq!(processes.len(), 4, "{row}");
        let sum = |name| processes.iter().map(|process| number(process, name)).sum::<i64>();
        let sums = ["buyers", "bought", "acquired"].map(sum);
        assert_eq!(sums, [400, 240, 400], "each buyer takes the lock once: {row}");

        let local = row["local_hand_over_share"].as_f64().expect("there were locks");
        // The report rounds the share to three digits.
        assert!((sum("handed_over") as f64 / 400.0 - local).abs() < 0.001, "{row}");

        for process in processes {
            assert_eq!(number(process, "buyers"), 100, "{row}");
            // An even share is 60. Local hand-overs must not starve the other processes.
            assert!(number(process, "bought") > 20, "{row}");
        }
    }

    assert_eq!(locks_left(&redis), [""; 0]);
}

#[test]
fn several_processes_sell_every_unit_once_in_groups() {
    let redis = RedisServer::start();
    let row = sound_row(&on(&redis, &["--mode", "combined", "--processes", "4", "--json"]));
    let numbers = ["sold", "left", "turned_away", "errors"].map(|name| number(&row, name));
    assert_eq!(numbers, [600, 0, 400, 0], "{row}");
    assert!(row["buyers_per_group"].as_f64() > Some(2.0), "{row}");
    assert_eq!(locks_left(&redis), [""; 0]);
}

/// The report uses the server's counters, which include commands called by scripts. This test
/// compares its figure with the commands seen on the wire.
#[test]
fn the_commands_of_the_report_are_those_that_clients_sent() {
    /// The commands with which the run checks Redis.
    static PROBES: AtomicU64 = AtomicU64::new(0);

    let redis = RedisServer::start();
    redis.cli(&["CONFIG", "RESETSTAT"]);
    let proxy = Proxy::with_rule(redis.port(), |command, _| {
        if command.iter().any(|word| word.starts_with("seckill:probe:")) {
            PROBES.fetch_add(1, Relaxed);
        }
        Verdict::Pass
    });
    let url = redis.url_through(proxy.port());
    let sale = ["--mode", "lock", "--processes", "4", "--json"];
    let servers = ["--redis", &url, "--mongodb", MongoServer::start().uri()];
    let row = sound_row(&seckill(&[&servers[..], &sale].concat()));

    let sent = proxy.commands() - PROBES.load(Relaxed);
    let calls = redis.cli(&["INFO", "commandstats"]);
    let times = |command: &str| {
        let prefix = format!("cmdstat_{command}:calls=");
        let count = calls.lines().find_map(|line| line.strip_prefix(&prefix)?.split(',').next());
        count.map_or(0, |count| count.parse::<u64>().expect("it is a number"))
    };
    // Subtract the overhead. Each connection starts with HELLO and two CLIENT SETINFO, which
    // servers before 7.2 do not count. Lock connections also probe the user's permission with
    // PUBLISH, and the report itself sends INFO.
    let for_locks = sent - 2 * proxy.accepted() - 2 * times("hello") - times("info");
    let reported = row["redis_commands_per_purchase"].as_f64().expect("Redis counts");
    let reported = (reported * 1000.0).round() as u64;
    // Each connection is probed with one EVAL, possibly before the report starts counting.
    let looks = times("hello");
    assert!((for_locks - looks..=for_locks).contains(&reported), "{for_locks}: {row}\n{calls}");
}

#[test]
fn several_processes_without_protection_oversell() {
    let redis = RedisServer::start();
    let output = on(&redis, &["--mode", "naive", "--processes", "2", "--json"]);
    assert!(number(&json(&output)["modes"][0], "oversold") > 0, "{output:?}");
}

#[test]
fn redis_locks_can_guard_an_inventory_in_memory() {
    let redis = RedisServer::start();
    let output = seckill(&["--redis", &redis.url(), "--mode", "lock"]);
    assert_eq!(output.code, Some(0), "{output:?}");
    assert!(output.stdout.contains("Locks: Redis "), "{output:?}");
    assert!(output.stdout.contains("Inventory: in memory"), "{output:?}");
}

#[test]
fn locks_in_memory_can_guard_a_database() {
    let output = seckill(&["--mongodb", MongoServer::start().uri(), "--mode", "fenced"]);
    assert_eq!(output.code, Some(0), "{output:?}");
    assert!(output.stdout.contains("Locks: in memory"), "{output:?}");
    assert!(output.stdout.contains("Inventory: MongoDB "), "{output:?}");
}

#[test]
fn a_frozen_buyer_is_refused_by_the_fence_in_the_database() {
    let redis = RedisServer::start();
    let stall = |mode| {
        let sale = ["--mode", mode, "--stall", "--processes", "2", "--json"];
        on(&redis, &[&SMALL_SALE[..], &sale].concat())
    };

    for mode in FENCED {
        let row = sound_row(&stall(mode));
        assert_eq!(["sold", "errors"].map(|name| number(&row, name)), [120, 1], "{row}");
        assert_eq!(row["stall"], "refused", "{row}");
    }

    let output = stall("lock");
    assert_eq!(output.code, Some(0), "expected damage: {output:?}");
    assert!(number(&json(&output)["modes"][0], "oversold") > 0, "{output:?}");
}

/// The new primary may lack the latest locks. Their holders lose them, or the fence rejects their
/// writes. Every other buyer is served.
#[test]
fn a_failover_in_the_middle_oversells_nothing() {
    let redis = ReplicatedRedis::start();
    let url = redis.url();
    let servers = ["--redis", &url, "--mongodb", MongoServer::start().uri()];
    let sale = ["--mode", "fenced", "--processes", "2", "--think", "5ms", "--json"];

    let old = redis.primary();
    let before = old.calls("evalsha");
    let running = start(&[&servers[..], &SMALL_SALE, &sale].concat());
    wait_until("the sale is going on", || old.calls("evalsha") > before + 20);
    old.kill();

    let row = sound_row(&running.finish());
    assert_eq!(["sold", "left"].map(|name| number(&row, name)), [120, 0], "{row}");
    let mut reasons = row["reasons"].as_object().expect("it is an object").keys();
    let of_holder = ["the lock was lost", "the fence refused"];
    assert!(reasons.all(|reason| of_holder.iter().any(|start| reason.starts_with(start))), "{row}");
}

/// The stock exceeds the surviving process's buyers, so the process that will crash gets to sell
/// too.
const CRASH: [&str; 9] =
    ["--json", "--processes", "2", "--items", "1", "--buyers", "60", "--stock", "45"];

#[test]
fn a_killed_holder_loses_nothing_under_the_fence() {
    kill_a_holder_after_each_step("fenced");
}

#[test]
fn a_killed_group_loses_nothing() {
    kill_a_holder_after_each_step("combined");
}

/// The only buyer of the first process has an item of its own, so that process leads a group.
#[test]
fn a_killed_leader_loses_nothing() {
    let redis = RedisServer::start();
    let sale = ["--json", "--mode", "fleet", "--processes", "2", "--buyers", "2", "--stock", "1"];
    for (step, sold) in [("claim", 1), ("order-insert", 2)] {
        let row = sound_row(&on(&redis, &[&sale[..], &["--crash-after", step]].concat()));
        let numbers = ["sold", "lost", "errors"].map(|name| number(&row, name));
        assert_eq!(numbers, [sold, 0, 1], "{step}: {row}");
    }
}

fn kill_a_holder_after_each_step(mode: &str) {
    let redis = RedisServer::start();
    for step in ["claim", "item-update", "order-insert"] {
        let output = on(&redis, &[&CRASH[..], &["--mode", mode, "--crash-after", step]].concat());
        let row = sound_row(&output);
        // The surviving process has 30 buyers. The crashed one sold a unit too, unless it died
        // right after the claim.
        let sold = number(&row, "sold");
        assert_eq!(sold + number(&row, "left"), 45, "{step}: {row}");
        assert!(sold >= 30 + i64::from(step != "claim"), "{step}: {row}");
        assert!(number(&row, "errors") >= 1, "a process has died: {step}: {row}");
    }
}

#[test]
fn buyers_without_a_response_are_in_the_verdict() {
    let redis = RedisServer::start();
    let arguments = ["--mode", "fenced", "--processes", "2", "--buyers", "20"];
    let output = on(&redis, &[&arguments[..], &["--crash-after", "claim"]].concat());
    assert_eq!(output.code, Some(0), "nothing is oversold or lost: {output:?}");
    let verdict = prose(output.stdout.split_once("\nINCOMPLETE: ").expect("it is incomplete").1);
    assert!(!verdict.contains("OK"), "{output:?}");
    let why = "of 20 buyers in fenced were not served (the buyer's process died)";
    assert!(verdict.contains(why), "{output:?}");
}

#[test]
fn abandoned_orders_are_settled_before_the_audit() {
    let redis = RedisServer::start();
    // Each process has one buyer, and each buyer an item of its own.
    let sale = ["--json", "--processes", "2", "--items", "2", "--buyers", "2", "--stock", "1"];
    for mode in FENCED {
        let crash = ["--mode", mode, "--crash-after", "item-update"];
        let row = sound_row(&on(&redis, &[&sale[..], &crash].concat()));
        let numbers = ["sold", "left", "errors"].map(|name| number(&row, name));
        assert_eq!(numbers, [2, 0, 1], "the dead buyer's order is completed: {row}");
    }
}

#[test]
fn a_killed_holder_loses_an_order_under_the_lock_and_the_audit_finds_it() {
    let redis = RedisServer::start();
    let crash = ["--mode", "lock", "--crash-after", "item-update"];
    let output = on(&redis, &[&CRASH[..], &crash].concat());
    assert_eq!(output.code, Some(1), "{output:?}");
    let report = json(&output);
    assert_eq!(report["ok"], false, "{report}");
    let row = &report["modes"][0];
    assert_eq!(number(row, "sold") + number(row, "left"), 44, "{report}");
}

#[test]
fn a_fenced_sale_loses_no_stock_when_redis_loses_its_data() {
    let redis = RedisServer::start();
    // The think time keeps the sale going until the data is lost.
    let arguments = [&SMALL_SALE[..], &["--mode", "fenced", "--think", "5ms", "--json"]].concat();
    let losing = |lose: &(dyn Fn() + Sync)| {
        std::thread::scope(|scope| {
            let sale = scope.spawn(|| on(&redis, &arguments));
            let before = redis.calls("evalsha");
            wait_until("the sale is going on", || redis.calls("evalsha") > before + 10);
            lose();
            sound_row(&sale.join().expect("it does not panic"))
        })
    };

    let row = losing(&|| {
        redis.cli(&["FLUSHALL"]);
    });
    assert_eq!(number(&row, "sold"), 120, "{row}");

    let row = losing(&|| redis.restart(Data::Lose));
    assert_eq!(number(&row, "sold") + number(&row, "left"), 120, "{row}");
}

#[tokio::test]
async fn the_collections_match_the_report_and_are_dropped_afterwards() {
    let redis = RedisServer::start();
    let client = Client::with_uri_str(MongoServer::start().uri()).await.expect("it is reachable");
    let arguments = ["--mode", "fenced", "--buyers", "100", "--stock", "30"];

    let kept = on(&redis, &[&arguments[..], &["--keep"]].concat());
    let name = database(&kept.stdout);
    let items = all::<Item>(&client, &name, "items").await;
    let orders = all::<Order>(&client, &name, "orders").await;
    client.database(&name).drop().await.expect("it can be dropped");

    assert_eq!(items.len(), 2, "{kept:?}");
    assert_eq!(orders.len(), 60, "{kept:?}");
    for item in items {
        assert_eq!((item.stock, &item.pending), (0, &None), "{item:?}");
        let mut tokens: Vec<_> =
            orders.iter().filter(|order| order.item == item.id).map(|order| order.token).collect();
        tokens.sort_unstable();
        tokens.dedup();
        assert_eq!(tokens.len(), 30, "each hold sells one unit: {orders:?}");
        assert!(tokens.iter().all(|token| *token <= Some(item.fence)), "{item:?}");
    }

    let dropped = database(&on(&redis, &arguments).stdout);
    let names = client.list_database_names().await.expect("the request succeeds");
    assert!(!names.contains(&dropped), "{dropped} is still there");
}

fn database(header: &str) -> String {
    let (_, rest) = header.split_once(", database ").expect("the header names it");
    rest.lines().next().unwrap_or_default().to_owned()
}

async fn all<T: serde::de::DeserializeOwned + Send + Sync + Unpin>(
    client: &Client,
    database: &str,
    collection: &str,
) -> Vec<T> {
    let collection = client.database(database).collection::<T>(collection);
    let mut cursor = collection.find(doc! {}).await.expect("the request succeeds");
    let mut documents = Vec::new();
    while cursor.advance().await.expect("the request succeeds") {
        documents.push(cursor.deserialize_current().expect("it has the shape"));
    }
    documents
}

#[test]
fn stock_is_sold_exactly_while_slots_move_and_a_primary_is_killed() {
    let cluster =
        Cluster::with(3, 1, || RedisServer::builder().config("cluster-node-timeout", "2000"));
    let url = cluster.url();
    let servers = ["--redis", &url, "--mongodb", MongoServer::start().uri()];
    let arguments = ["--mode", "fenced", "--processes", "4", "--think", "40ms", "--json"];
    let sale = start(&[&servers[..], &SMALL_SALE, &arguments].concat());

    let mut list = None;
    wait_until("the sale has begun", || {
        let lists = cluster.primaries().into_iter().map(|node| node.cli(&["KEYS", "*:waiting"]));
        list = lists.filter_map(|lists| lists.lines().next().map(str::to_owned)).next();
        list.is_some()
    });

    let slot = cluster.slot(&list.expect("it was found"));
    for _ in 0..2 {
        cluster.finish(cluster.open_migration(slot));
    }

    let primary = cluster.primary(slot);
    wait_until("the sale goes on there", || !locks_left(primary).is_empty());
    primary.kill();

    let row = sound_row(&sale.finish());
    let numbers = ["sold", "left", "oversold"].map(|name| number(&row, name));
    assert_eq!(numbers, [120, 0, 0], "{row}");
}
