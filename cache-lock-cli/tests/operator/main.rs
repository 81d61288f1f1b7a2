//! The commands for operators (`ls`, `show`, `release`, `doctor`), run as processes against real
//! servers.

mod cluster;
mod doctor;
mod input;
mod ls;
mod namespace;
mod other_servers;
#[cfg(target_os = "linux")]
mod output;
mod quorum;
mod release;
mod secrets;
mod shares;
mod show;
mod unreachable;
mod warnings;

use std::time::Duration;

use cache_lock::{LockGuard, LockManager, LockOptions};
use serde_json::Value;
use test_support::{LONG_LEASE, Output, RedisServer, Running, wait_until};

const LONG: LockOptions = LockOptions::new().timeout(Duration::from_mins(1)).expire(LONG_LEASE);

/// Runs the command until it exits.
fn cache_lock(url: &str, arguments: &[&str]) -> Output {
    let arguments: Vec<_> = ["--redis", url].iter().chain(arguments).copied().collect();
    Running::start(env!("CARGO_BIN_EXE_cache-lock"), &arguments).finish()
}

/// Runs the command with `--json`. Returns the exit code and the parsed lines.
#[track_caller]
fn json(url: &str, arguments: &[&str]) -> (Option<i32>, Vec<Value>) {
    let arguments: Vec<_> = arguments.iter().chain(&["--json"]).copied().collect();
    let Output { code, stdout, stderr } = cache_lock(url, &arguments);
    let lines = stdout.lines().map(serde_json::from_str).collect::<Result<_, _>>();
    (code, lines.unwrap_or_else(|error| panic!("{error}: {stdout}{stderr}")))
}

async fn manager(url: &str) -> LockManager {
    LockManager::connect(url).await.expect("the server is there")
}

async fn hold(locks: &LockManager, key: &str) -> LockGuard {
    locks.acquire(key, &LONG).await.expect("it is free")
}

/// Starts to wait for a lock. Returns when the manager is on the waiting list, behind the given
/// number of others.
async fn wait_for(
    server: &RedisServer,
    url: &str,
    key: &'static str,
    others: usize,
) -> LockManager {
    let locks = manager(url).await;
    let waiting = locks.clone();
    tokio::spawn(async move { drop(waiting.acquire(key, &LONG).await) });
    let list =
        format!("{}:{{{key}}}:waiting", key.rsplit_once(':').map_or(key, |(start, _)| start));
    let listed = (others + 1).to_string();
    wait_until("it is on the list", || server.cli(&["ZCARD", &list]) == listed);
    locks
}

/// The certificate comes from a private authority.
#[cfg(feature = "tls")]
#[test]
fn locks_are_read_over_tls() {
    let server = RedisServer::builder().tls().start();
    let authority = format!("SSL_CERT_FILE={}", server.ca_certificate().display());
    let (program, url) = (env!("CARGO_BIN_EXE_cache-lock"), server.tls_url());
    server.cli(&["SET", "room:42", "cl2:app-7.4242.0:0", "PX", "60000"]);
    let arguments = [&authority, program, "--redis", &url, "ls"];
    let output = Running::start("env", &arguments).finish();
    assert!(output.stdout.contains("app-7 (process 4242)"), "{output:?}");

    let arguments = ["-i", "SSL_CERT_FILE=/dev/null", program, "--redis", &url, "ls"];
    let output = Running::start("env", &arguments).finish();
    assert!(output.stderr.contains("`ca-certificates`"), "{output:?}");
}

/// The job gives the server the certificates of another authority, and closes its connections.
#[cfg(feature = "tls")]
#[test]
fn renewed_tls_certificate_is_read_again() {
    let [server, other] = [(); 2].map(|()| RedisServer::builder().tls().start());
    let [dir, renewed] =
        [&server, &other].map(|one| one.ca_certificate().with_file_name("").display().to_string());

    let cli = format!("redis-cli -p {}", server.port());
    let job = format!(
        "cp {renewed}*.crt {renewed}*.key {dir} && \
         {cli} CONFIG SET tls-session-cache-size 100 && {cli} CLIENT KILL TYPE normal"
    );
    let root = format!("--cacert={dir}ca.crt");
    let arguments = [&root, "exec", "job", "--expire=10m", "--", "sh", "-c", &job];
    let output = cache_lock(&server.tls_url(), &arguments);

    assert_eq!(output.code, Some(0), "{output:?}");
    assert_eq!(server.cli(&["EXISTS", "job"]), "0", "it was released over a new connection");
}

/// No output contains a password, whatever goes wrong.
#[test]
fn passwords_appear_nowhere() {
    let server = RedisServer::builder().password("hunter2").start();
    let (right, port) = (server.url(), server.port());
    let wrong = [
        format!("redis://:hunter2x@127.0.0.1:{port}/"),
        format!("redis://hunter2@127.0.0.1:{port}/"),
        format!("redis://:hunter2@127.0.0.1:{port}/x"),
        "redis://:hunter2@127.0.0.1:1/".to_owned(),
    ];
    for url in wrong.iter().chain([&right]) {
        for arguments in [
            &["ls"][..],
            &["show", "room:42"],
            &["release", "room:42", "--force", "--yes"],
            &["doctor"],
            &["doctor", "--help"],
        ] {
            for json in [false, true] {
                let json = if json { &["--json"][..] } else { &[] };
                let Output { code, stdout, stderr } = cache_lock(url, &[arguments, json].concat());
                assert!(!format!("{stdout}{stderr}").contains("hunter2"), "{stdout}{stderr}");
                let is_refused = *url != right && !arguments.contains(&"--help");
                assert_eq!(
                    matches!(code, Some(64 | 69)),
                    is_refused,
                    "{arguments:?} {code:?} {stdout}{stderr}"
                );
            }
        }
    }
}
