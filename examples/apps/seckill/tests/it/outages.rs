//! A Redis server that grants no locks is named, and the run exits with code 2.

use std::fs;

use test_support::{RedisServer, TempDir, free_port, wait_until};

use crate::command::{json, number, prose, seckill, sound_row, start};
use crate::failures::assert_one_sentence;

/// The mode `lock` would take more than eight minutes.
const SLOW_SALE: [&str; 4] = ["--think", "1s", "--stock", "500"];

#[test]
fn server_that_refuses_locks_is_named_before_the_sale() {
    let dead_port = free_port().to_string();

    for (command, cause) in [
        (&["ACL", "SETUSER", "default", "resetkeys", "~other:*"][..], "permission"),
        (&["ACL", "SETUSER", "default", "-time"], "TIME"),
        (&["ACL", "SETUSER", "default", "-del", "-unlink"], "does not allow"),
        (&["CONFIG", "SET", "maxmemory", "1"], "maxmemory"),
        (&["REPLICAOF", "127.0.0.1", &dead_port], "replica"),
    ] {
        let redis = RedisServer::start();
        redis.cli(command);

        let output = seckill(&["--redis", &redis.url(), "--json"]);
        assert_one_sentence(&output, &["Redis at", cause]);

        sound_row(&seckill(&["--redis", &redis.url(), "--mode", "atomic", "--json"]));
    }
}

#[test]
fn quorum_that_has_just_started_is_awaited() {
    let servers = [(); 3].map(|()| RedisServer::start());
    let [a, b, c] = servers.each_ref().map(|server| format!("127.0.0.1:{}", server.port()));
    let url = format!("redis-quorum://{a}?node={b}&node={c}");

    let output = seckill(&["--redis", &url, "--mode", "lock", "--buyers", "4", "--json"]);
    assert_eq!(sound_row(&output)["sold"], 4);
}

#[test]
fn sale_goes_on_after_an_outage_that_was_named() {
    let redis = RedisServer::start();
    let arguments = ["--mode", "fenced", "--buyers", "40", "--spread", "15s", "--json"];
    let sale = start(&[&["--redis", &redis.url()], &arguments[..]].concat());

    wait_until("the sale has begun", || !redis.cli(&["KEYS", "*-fenced-item-*"]).is_empty());
    redis.stop();
    sale.wait_for_warning("seckill: Redis at");
    redis.cont();

    // Only a buyer that held its lock at the freeze may have failed.
    let row = sound_row(&sale.finish());
    assert!(number(&row, "sold") >= 38, "{row}");
}

fn fail_during_sale(arguments: &[&str], fault: fn(&RedisServer)) -> test_support::Output {
    let redis = RedisServer::start();
    let sale = start(&[&["--redis", &redis.url()], &SLOW_SALE[..], arguments].concat());

    wait_until("a buyer has a lock", || !redis.cli(&["KEYS", "*-lock-item-1"]).is_empty());
    fault(&redis);

    let output = sale.finish();
    assert_eq!(output.code, Some(2), "{output:?}");
    assert!(output.stderr.contains("seckill: Redis at"), "{output:?}");
    output
}

#[test]
fn modes_without_a_lock_are_reported_when_redis_dies() {
    let directory = TempDir::new("plot");
    let plot = directory.join("sale.svg");
    let arguments = ["--plot", plot.to_str().expect("it is UTF-8")];
    let text = prose(&fail_during_sale(&arguments, RedisServer::kill).stdout);

    assert!(fs::read_to_string(plot).expect("it is written").contains("atomic"));

    assert!(text.contains("atomic 1000 0 "), "{text}");
    assert!(
        text.contains("INCOMPLETE: Redis failed, so there is no result for lock, fenced, combined")
    );
}

#[test]
fn json_is_not_ok_when_redis_freezes() {
    let report = json(&fail_during_sale(&["--json"], RedisServer::stop));

    assert_eq!(report["ok"], false);
    assert_eq!([&report["modes"][0]["mode"], &report["modes"][1]["mode"]], ["naive", "atomic"]);
}

#[cfg(feature = "mongodb")]
#[test]
fn workers_run_the_modes_without_a_lock_when_redis_has_died() {
    let mongodb = test_support::MongoServer::start().uri();
    let arguments = ["--mongodb", mongodb, "--processes", "2", "--json"];
    let report = json(&fail_during_sale(&arguments, RedisServer::kill));

    assert_eq!(report["modes"][1]["mode"], "atomic");
    assert_eq!(report["modes"][1]["sold"], 1000);
}

#[test]
fn checks_of_redis_are_not_counted_as_the_buyers_commands() {
    let redis = RedisServer::start();
    let sale = ["--mode", "lock", "--buyers", "2", "--spread", "12s", "--json"];
    let row = sound_row(&seckill(&[&["--redis", &redis.url()], &sale[..]].concat()));

    // Each buyer sends one script, and the checks send about five. The last may be under way.
    let commands = row["redis_commands_per_purchase"].as_f64().expect("Redis counts");
    assert!((0.5..=2.0).contains(&commands), "{row}");
}
