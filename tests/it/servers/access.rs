//! Connecting with users, passwords, sockets, databases and protocols, and the errors of wrong
//! settings.

use std::{assert_matches, time::Duration};

use cache_lock::{BackendErrorKind, LockError, LockKey, LockManager, LockOptions, ReleaseOutcome};
use test_support::{Data, LONG_LEASE, Proxy, RedisServer, Verdict, leave_out, wait_until};
use tokio::time::Instant;

use crate::common::{
    chain::assert_no_repeated_message, log::Log, simulated::simulated, store::ONCE,
};

simulated! {
    alone:
        mute_server_is_connect_timeout;
}

/// All the rights that locking needs, on Redis 7.
const RULES: &str = "~room:* +evalsha +eval +set +get +pttl +pexpire +del +time +info";

fn key() -> LockKey {
    LockKey::new("room").part(42)
}

/// Acquires, is refused, extends and releases.
async fn cycle(locks: &LockManager) -> Result<(), LockError> {
    let guard = locks.acquire(key(), &ONCE).await?;
    if locks.try_acquire(key(), &ONCE).await?.is_some() {
        panic!("two hold it");
    }
    guard.extend(2 * LONG_LEASE).await?;
    assert_eq!(guard.release().await?, ReleaseOutcome::Released);
    locks.run(key(), &ONCE, async |_| ()).await
}

async fn connect_error(url: &str) -> (String, BackendErrorKind) {
    let error = LockManager::connect(url).await.expect_err("it cannot connect");
    let LockError::Connect { server, source, .. } = &error else { panic!("{error:?}") };
    assert!(error.to_string().contains(&**server), "{error}");
    assert_no_repeated_message(&error);
    (error.to_string(), source.kind())
}

#[tokio::test]
async fn user_with_least_rights_locks() {
    let server = RedisServer::builder().user("app", "word", RULES).start();
    let locks = LockManager::connect(&server.url_of_user("app")).await.expect("the user is let in");
    cycle(&locks).await.expect("the rules suffice");
    locks.ping().await.expect("and the server answers");
    // A connection that the manager opens in the background reads the time, too.
    let mut times = Vec::new();
    for _ in 0..5 {
        let before = server.calls("time");
        cycle(&locks).await.expect("the rules suffice again");
        times.push(server.calls("time") - before);
    }
    assert_eq!(times.iter().min(), Some(&2), "each of the two locks is numbered once: {times:?}");
    server.cli(&["SCRIPT", "FLUSH"]);
    cycle(&locks).await.expect("the rules suffice without known scripts");
    assert_eq!(server.cli(&["KEYS", "*"]), "room:{room:42}:fence");
}

/// Each rule is needed: without it an operation fails with an error that names the cause. Without
/// `+info`, `connect` does, as `eviction` tests.
#[tokio::test(flavor = "multi_thread")]
async fn each_right_is_needed() {
    for rule in RULES.split(' ').filter(|&rule| rule != "+info") {
        let others = RULES.split(' ').filter(|&other| other != rule);
        let rules = others.collect::<Vec<_>>().join(" ");
        let server = RedisServer::builder().user("app", "word", &rules).start();
        let locks = LockManager::connect(&server.url_of_user("app")).await;
        let locks = locks.expect("the user is let in");
        let error = cycle(&locks).await.expect_err(rule);
        let LockError::Backend { source, .. } = &error else { panic!("{rule}: {error:?}") };
        assert_eq!(source.kind(), BackendErrorKind::Denied, "{rule}: {error}");
        assert!(!error.is_retryable(), "{rule}: {error}");
        assert!(error.to_string().contains("does not allow it"), "{rule}: {error}");
        assert_no_repeated_message(&error);
        wait_until("nothing is left", || server.cli(&["EXISTS", "room:42"]) == "0");
    }
}

/// The server would allow a plain `SET` in each case, but not the release.
#[tokio::test]
async fn user_who_could_not_release_takes_no_unfenced_lock() {
    let without_scripts = "~* +@all -@scripting".to_owned();
    for rules in [without_scripts, RULES.replace("~room:*", "~shop:job ~shop:job:*")] {
        let server = RedisServer::builder().user("app", "word", &rules).start();
        let locks =
            LockManager::builder().namespace("shop").connect_lazy(&server.url_of_user("app"));
        let waiting = LockOptions::new().expire(LONG_LEASE);
        let error = locks
            .expect("the URL is valid")
            .acquire_unfenced("job", &waiting)
            .await
            .expect_err(&rules);
        let LockError::Backend { source, .. } = &error else { panic!("{error:?}") };
        assert_eq!((source.kind(), server.calls("set")), (BackendErrorKind::Denied, 0), "{error}");
    }
}

/// A release reads the record, so a user without GET gets no lock.
#[tokio::test]
async fn user_without_get_takes_no_lock() {
    let server = RedisServer::builder().user("app", "word", &RULES.replace(" +get", "")).start();
    let locks = LockManager::connect(&server.url_of_user("app")).await.expect("the user is let in");
    let error = locks.acquire(key(), &ONCE).await.expect_err("it is forbidden");
    let LockError::Backend { source, .. } = &error else { panic!("{error:?}") };
    assert_eq!(source.kind(), BackendErrorKind::Denied, "{error}");
    assert_eq!(server.cli(&["EXISTS", "room:42"]), "0");
    server.cli(&["ACL", "SETUSER", "app", "+get"]);
    cycle(&locks).await.expect("the rules suffice, over the same connection");
}

#[tokio::test]
async fn wrong_password_is_denied() {
    let server = RedisServer::builder().password("right").user("app", "hunter2", RULES).start();
    LockManager::connect(&server.url()).await.expect("the password is right");
    let port = server.port();
    for user in ["", ":wr0ng@", "app:wr0ng@", "stranger:hunter2@"] {
        let (message, kind) = connect_error(&format!("redis://{user}127.0.0.1:{port}/")).await;
        assert_eq!(kind, BackendErrorKind::Denied, "{message}");
        assert!(!message.contains("wr0ng") && !message.contains("hunter2"), "{message}");
    }
    let lazy = LockManager::builder().connect_lazy(&format!("redis://:wr0ng@127.0.0.1:{port}/"));
    let error = lazy.expect("the URL is one").acquire(key(), &LockOptions::new()).await;
    let error = error.expect_err("the password is wrong");
    assert_matches!(&error, LockError::Backend { source, .. }
        if source.kind() == BackendErrorKind::Denied);
}

/// If the URL lacks the colon, the password is in the position of the user name.
#[tokio::test]
async fn password_without_its_colon_is_not_shown() {
    let log = Log::record();
    let server = RedisServer::builder().password("hunter2").start();
    let without_colon = |user: &str| format!("redis://{user}@127.0.0.1:{}/", server.port());
    for url in [without_colon("hunter2"), without_colon("hunter2") + "?protocol=resp2"] {
        let locks = LockManager::builder().connect_lazy(&url).expect("the URL is one");
        let error = locks.acquire(key(), &ONCE).await.expect_err("it is not let in");
        let shown = format!("{error} {error:?} {locks:?}");
        assert!(!shown.contains("hunter2"), "{shown}");
        assert!(error.to_string().contains("`redis://:PASSWORD@host`"), "{error}");
        assert!(error.to_string().contains("requires a password"), "{error}");
        let LockError::Backend { source, .. } = &error else { panic!("{error:?}") };
        assert_eq!(source.kind(), BackendErrorKind::Denied, "{error}");
        assert_no_repeated_message(&error);
    }
    let (message, kind) = connect_error(&without_colon("hunter2")).await;
    assert!(!message.contains("hunter2"), "{message}");
    assert_eq!(kind, BackendErrorKind::Denied, "{message}");
    let shown = log.matching(|record| format!("{record:?}").contains("hunter2"));
    assert!(shown.is_empty(), "{shown:?}");
    LockManager::connect(&without_colon(":hunter2")).await.expect("with the colon it is let in");
}

#[tokio::test]
async fn unix_socket_serves_locks() {
    let server = RedisServer::builder().password("right").start();
    let url = server.unix_url();
    for url in [url.replace("redis+unix", "unix"), url] {
        let locks = LockManager::connect(&url).await.expect("the server listens there");
        cycle(&locks).await.expect("it works");
        let debug = format!("{locks:?}");
        assert!(debug.contains("unix://") && !debug.contains("right"), "{debug}");
    }
}

#[tokio::test]
async fn locks_are_kept_in_database_of_url() {
    let server = RedisServer::start();
    let locks = LockManager::connect(&format!("{}3", server.url())).await.expect("there is one");
    let guard = locks.acquire(key(), &ONCE).await.expect("it is free");
    let there = "redis.call('SELECT', 3) return redis.call('EXISTS', KEYS[1])";
    assert_eq!(server.cli(&["EVAL", there, "1", "room:42"]), "1");
    assert_eq!(server.cli(&["EXISTS", "room:42"]), "0");
    guard.release().await.expect("it responds");
    let (message, kind) = connect_error(&format!("{}99", server.url())).await;
    assert!(
        message.contains("99") && message.contains("does not have the selected database"),
        "{message}"
    );
    assert_eq!(kind, BackendErrorKind::Configuration, "{message}");
}

#[tokio::test]
async fn settings_of_builder_apply() {
    let server = RedisServer::start();
    let builder = LockManager::builder().database(3).client_name("the app");
    let locks = builder.connect(&server.url()).await.expect("there is one");
    let guard = locks.acquire(key(), &ONCE).await.expect("it is free");
    let there = "redis.call('SELECT', 3) return redis.call('EXISTS', KEYS[1])";
    assert_eq!(server.cli(&["EVAL", there, "1", "room:42"]), "1");
    assert!(server.cli(&["CLIENT", "LIST"]).contains(" name=the-app "));
    guard.release().await.expect("it responds");
    for builder in [
        LockManager::builder().connect_timeout(Duration::ZERO),
        LockManager::builder().keepalive(Duration::ZERO),
    ] {
        let refused = builder.connect_lazy(&server.url());
        assert_matches!(refused, Err(LockError::InvalidOption { .. }));
    }
}

#[tokio::test]
async fn database_by_number_needs_right_to_select() {
    let server = RedisServer::builder()
        .user("app", "word", &format!("{RULES} +select"))
        .user("other", "word", RULES)
        .start();
    let url = |user| format!("{}3", server.url_of_user(user));
    let locks = LockManager::connect(&url("app")).await.expect("the user is let in");
    cycle(&locks).await.expect("the rules suffice");
    let (message, kind) = connect_error(&url("other")).await;
    assert!(message.contains("'select'") && message.contains("`+select`"), "{message}");
    assert_eq!(kind, BackendErrorKind::Denied, "{message}");
}

#[tokio::test]
async fn denied_database_is_named_with_its_rule() {
    let server = RedisServer::builder().user("app", "word", &format!("{RULES} +select")).start();
    if server.command(&["ACL", "SETUSER", "app", "db=2"]).is_err() {
        return leave_out("only Valkey 9.1 has ACL rules for databases");
    }
    let url = |database| format!("{}{database}", server.url_of_user("app"));

    // Database 0 needs no `SELECT`, so only a lock finds that it is denied.
    let locks = LockManager::connect(&url(0)).await.expect("the user is let in");
    let of_lock = cycle(&locks).await.expect_err("it is denied").to_string();
    for message in [of_lock, connect_error(&url(1)).await.0] {
        assert!(message.contains("`db=0,1`") && !message.contains("+select"), "{message}");
    }

    server.cli(&["ACL", "SETUSER", "app", "db=0,1"]);
    for database in [0, 1] {
        let locks = LockManager::connect(&url(database)).await.expect("it is allowed");
        cycle(&locks).await.expect("the rules suffice");
    }
}

#[tokio::test]
async fn server_without_hello_serves_locks() {
    let builder = || RedisServer::builder().config("rename-command", "HELLO \"\"");
    let server = builder().start();
    assert!(server.command(&["HELLO", "3"]).is_err());
    let locks = LockManager::connect(&server.url()).await.expect("it falls back");
    cycle(&locks).await.expect("it works");
    server.restart(Data::Lose);
    locks.run(key(), &LockOptions::new(), async |_| ()).await.expect("it falls back again");

    let server = builder().user("app", "word", RULES).start();
    let locks = LockManager::connect(&server.url_of_user("app")).await.expect("it falls back");
    cycle(&locks).await.expect("it works");
}

/// Some hosted servers rename `EVALSHA`.
#[tokio::test]
async fn server_without_evalsha_serves_locks() {
    let server = RedisServer::builder().config("rename-command", "EVALSHA \"\"").start();
    let locks = LockManager::connect(&server.url()).await.expect("the server runs");
    cycle(&locks).await.expect("scripts are sent in full");
    assert!(server.calls("eval") >= 5);
    assert_eq!(locks.try_acquire(key(), &ONCE).await.expect("it responds").map(drop), Some(()));
}

/// The server's error quotes the unknown command, which includes the script's text.
#[tokio::test]
async fn server_without_scripts_is_named_without_their_text() {
    let log = Log::record();
    let server = RedisServer::builder()
        .config("rename-command", "EVALSHA \"\"")
        .config("rename-command", "EVAL \"\"")
        .start();
    let locks = LockManager::connect(&server.url()).await.expect("the server runs");
    let error = locks.acquire(key(), &ONCE).await.expect_err("it runs no scripts");
    let shown = format!("{error} {error:?}");
    // The quotation marks differ between server versions.
    assert!(shown.contains("unknown command") && shown.contains("EVAL"), "{shown}");
    assert_no_repeated_message(&error);
    let is_lua = |text: &str| text.contains("args beginning with") || text.contains("redis.call");
    assert!(!is_lua(&shown), "{shown}");
    let shown = log.matching(|record| is_lua(&format!("{record:?}")));
    assert!(shown.is_empty(), "{shown:?}");
}

#[tokio::test]
async fn invalid_url_is_configuration_error() {
    for url in ["", "127.0.0.1:6379", "http://127.0.0.1/", "redis://127.0.0.1/x", "redis://"] {
        let (message, kind) = connect_error(url).await;
        assert_eq!(kind, BackendErrorKind::Configuration, "{message}");
        assert!(message.contains("expected `redis://"), "{message}");
        assert!(LockManager::builder().connect_lazy(url).is_err());
    }
    #[cfg(not(feature = "tls"))]
    {
        let (message, kind) = connect_error("rediss://127.0.0.1/").await;
        assert_eq!(kind, BackendErrorKind::Configuration, "{message}");
        assert!(message.contains("feature `tls`"), "{message}");
    }
}

#[tokio::test]
async fn missing_server_is_unreachable() {
    let server = RedisServer::start();
    server.kill();
    let (message, kind) = connect_error(&server.url()).await;
    assert_eq!(kind, BackendErrorKind::Unreachable, "{message}");
    assert!(message.contains(&server.port().to_string()), "{message}");
    let (message, kind) = connect_error("redis://no-such-host.invalid/").await;
    assert_eq!(kind, BackendErrorKind::Unreachable, "{message}");
    let (message, kind) = connect_error(&server.unix_url()).await;
    assert_eq!(kind, BackendErrorKind::Unreachable, "{message}");
}

async fn mute_server_is_connect_timeout() {
    let server = RedisServer::start();
    server.stop();

    let start = Instant::now();
    let (message, kind) = connect_error(&server.url()).await;
    assert_eq!(start.elapsed(), Duration::from_secs(5), "the default `connect_timeout`");
    assert_eq!(kind, BackendErrorKind::Timeout, "{message}");
}

#[tokio::test]
async fn program_may_start_before_its_server() {
    let server = RedisServer::start();
    server.kill();
    let locks = LockManager::builder().connect_lazy(&server.url()).expect("the URL is one");
    assert_eq!(locks.in_hand().connections, 0);
    locks.acquire(key(), &ONCE).await.expect_err("there is no server");
    server.restart(Data::Lose);
    cycle(&locks).await.expect("there is one now");
}

/// A denied read does not mean that the lock is gone.
#[tokio::test(flavor = "multi_thread")]
async fn withdrawn_right_loses_no_lock() {
    let server = RedisServer::builder().user("app", "word", RULES).start();
    let locks = LockManager::connect(&server.url_of_user("app")).await.expect("the user is let in");
    let guard = locks.acquire(key(), &ONCE).await.expect("it is free");
    server.cli(&["ACL", "SETUSER", "app", "-get"]);
    let denied = |error: LockError| {
        let LockError::Backend { source, .. } = &error else { panic!("{error:?}") };
        assert_eq!(source.kind(), BackendErrorKind::Denied, "{error}");
    };
    denied(guard.extend(2 * LONG_LEASE).await.expect_err("it is forbidden"));
    assert!(!guard.is_lost());
    denied(guard.release().await.expect_err("it is forbidden"));
    assert_eq!(server.cli(&["EXISTS", "room:42"]), "1");
    server.cli(&["ACL", "SETUSER", "app", "+get"]);
    wait_until("it is released in the background", || server.cli(&["EXISTS", "room:42"]) == "0");
}

#[tokio::test(flavor = "multi_thread")]
async fn withdrawn_right_loses_no_lock_of_a_set() {
    let rules = format!("{RULES} +exists");
    let server = RedisServer::builder().user("app", "word", &rules).start();
    let locks = LockManager::connect(&server.url_of_user("app")).await.expect("the user is let in");
    let set = locks.acquire_all(["room:1", "room:2"], &ONCE).await.expect("they are free");
    let records = || server.cli(&["EXISTS", "room:1", "room:2"]);

    server.cli(&["ACL", "SETUSER", "app", "-get"]);
    let error = set.release().await.expect_err("it is forbidden");
    let LockError::Backend { source, .. } = &error else { panic!("{error:?}") };
    assert_eq!(source.kind(), BackendErrorKind::Denied, "{error}");
    assert_eq!(records(), "2");

    server.cli(&["ACL", "SETUSER", "app", "+get"]);
    wait_until("they are released in the background", || records() == "0");
    assert_eq!(locks.stats().lost, 0);
}

/// Acquiring a free lock with a stale waiting list needs no read of its record, so a denied `GET`
/// leaves no record behind.
#[tokio::test(flavor = "multi_thread")]
async fn withdrawn_right_leaves_no_record_of_refused_lock() {
    let rules = format!("{RULES} +zcard");
    let server = RedisServer::builder().user("app", "word", &rules).start();
    let locks = LockManager::connect(&server.url_of_user("app")).await.expect("the user is let in");
    server.cli(&["ZADD", "room:{room:42}:waiting", "1", "cl2:gone:0"]);
    server.cli(&["ACL", "SETUSER", "app", "-get"]);
    let acquired = locks.acquire(key(), &ONCE).await;
    let is_there = server.cli(&["EXISTS", "room:42"]) == "1";
    assert_eq!(acquired.is_ok(), is_there, "{acquired:?}");
}

/// Has a manager connect and acquire where scripts may not call TIME.
async fn without_time(server: &RedisServer, url: &str) {
    let log = Log::record();
    let port = url.trim_end_matches('/').rsplit_once(':').expect("a port").1;
    let port = port.parse().expect("a number");
    let warnings = || log.count(port, "scripts may not call TIME");
    let locks = LockManager::connect(url).await.expect("the user is let in");
    assert_eq!(warnings(), 1, "before anything is acquired");
    for _ in 0..2 {
        let options = LockOptions::new().timeout(Duration::from_secs(30));
        let error = locks.acquire(key(), &options).await.expect_err("there is no number");
        let LockError::Backend { source, .. } = &error else { panic!("{error:?}") };
        assert_eq!(source.kind(), BackendErrorKind::Denied, "{error}");
        assert!(!error.is_retryable(), "{error}");
        let message = error.to_string();
        assert!(
            message.contains("scripts may not call TIME") && message.contains("`+time`"),
            "{message}"
        );
        assert_eq!(server.cli(&["EXISTS", "room:42"]), "0", "nothing is left behind");
    }
    assert_eq!(warnings(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn lock_without_right_to_time_is_denied() {
    let rules = RULES.replace(" +time", "");
    let denied = RedisServer::builder().user("app", "word", &rules).start();
    without_time(&denied, &denied.url_of_user("app")).await;
    let unknown = RedisServer::builder().config("rename-command", "TIME \"\"").start();
    without_time(&unknown, &unknown.url()).await;
}

/// Hosted servers reject `TIME` with their own error texts.
#[tokio::test(flavor = "multi_thread")]
async fn lock_without_time_on_hosted_server_is_denied() {
    for words in [
        "ERR This Redis command is not allowed from script",
        "This Redis command is not allowed from scripts",
        "ERR TIME is switched off here",
    ] {
        let server = RedisServer::start();
        let refused = format!("{{err = '{words}'}}");
        let front = Proxy::with_rule(server.port(), move |parts, _| {
            match parts.first().map(String::as_str) {
                Some("EVAL") => {
                    let mut parts = parts.to_vec();
                    parts[1] = parts[1].replace("redis.pcall('TIME')", &refused);
                    Verdict::Instead(parts)
                }
                Some("EVALSHA") => Verdict::Refuse("NOSCRIPT No matching script."),
                _ => Verdict::Pass,
            }
        });
        without_time(&server, &server.url_through(front.port())).await;
    }
}

#[tokio::test]
async fn each_keepalive_in_range_connects() {
    let server = RedisServer::start();
    for milliseconds in [1000, 1999, 3_600_000] {
        let builder = LockManager::builder().keepalive(Duration::from_millis(milliseconds));
        let locks = builder.connect(&server.url()).await.expect("the server runs");
        locks.ping().await.expect("it responds");
    }
}
