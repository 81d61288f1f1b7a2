//! Runs on a Redis that needs TLS.

use test_support::{MongoServer, RedisServer, Running};

use crate::command::{SMALL_SALE, sound_row};

#[test]
fn commands_are_counted_over_tls() {
    let redis = RedisServer::builder().tls().start();
    let authority = format!("SSL_CERT_FILE={}", redis.ca_certificate().display());
    let servers = ["--redis", &redis.tls_url(), "--mongodb", MongoServer::start().uri()];
    let command = [&authority, env!("CARGO_BIN_EXE_seckill"), "--mode", "fenced", "--json"];

    let output = Running::start("env", &[&command[..], &servers, &SMALL_SALE].concat()).finish();

    let commands = sound_row(&output)["redis_commands_per_purchase"].as_f64();
    assert!(commands.is_some_and(|commands| commands > 0.0), "{output:?}");
}
