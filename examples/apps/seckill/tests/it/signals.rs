//! A run that a signal ends drops its database.

use std::time::Duration;

use mongodb::Client;
use test_support::{MongoServer, RedisServer, Running, wait_until};

const HANG: Duration = Duration::from_mins(1);

const PROGRAM: &str = env!("CARGO_BIN_EXE_seckill");

/// The tests themselves may run under nohup, which only GNU's `env` can undo.
fn start(arguments: &[&str]) -> Running {
    let reset: &[&str] = if cfg!(target_os = "linux") { &["--default-signal"] } else { &[] };
    Running::start("env", &[reset, &[PROGRAM], arguments].concat())
}

#[test]
fn run_under_nohup_survives_a_hangup() {
    let redis = RedisServer::start();
    let url = redis.url();
    let sale =
        Running::start("nohup", &[PROGRAM, "--redis", &url, "--mode", "fenced", "--think", "5ms"]);

    wait_until("the sale begins", || !redis.cli(&["KEYS", "*item*"]).is_empty());
    sale.process.signal("HUP");

    assert_eq!(sale.finish().code, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_database_is_left_behind() {
    let uri = MongoServer::start().uri();
    let client = Client::with_uri_str(uri).await.expect("it is reachable");

    let hangup = cfg!(target_os = "linux").then_some(("HUP", 143));
    for (signal, code) in [("INT", 130), ("TERM", 143)].into_iter().chain(hangup) {
        // The think times add up to 1,000 seconds, so only the signal ends the run.
        let sale = start(&["--mongodb", uri, "--mode", "lock", "--think", "2s"]);
        let database = sale.wait_for_line(", database ");
        let appears = async {
            while !client
                .list_database_names()
                .await
                .expect("the request succeeds")
                .contains(&database)
            {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(HANG, appears).await.expect("the sale begins");

        sale.process.signal(signal);
        assert_eq!(sale.finish().code, Some(code), "{signal}");
        let names = client.list_database_names().await.expect("the request succeeds");
        assert!(!names.contains(&database), "{signal}: {database} is still there");
    }
}
