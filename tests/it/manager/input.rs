//! Input as people type it gives the result of the clean form, or a message that names the cause.

use std::{
    assert_matches,
    ops::ControlFlow,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use cache_lock::{
    FencingToken, LockError, LockKey, LockManager, LockOptions, LockTicket, LostReason, MemoryStore,
};
use test_support::{Data, Proxy, RedisServer, Verdict, eventually};

use crate::common::{
    log::Log,
    simulated::{ms, simulated},
    store::{PATIENT, TestStore, on_each_store_but_quorum, release},
};

simulated! {
    alone: #[cfg(feature = "heavy")] candidate_warns_once_for_each_outage_and_learns_of_a_shutdown;
}

async fn refusal(url: &str) -> String {
    let error = LockManager::connect(url).await.expect_err(url).to_string();
    assert!(!error.contains("hunter"), "{error}");
    error
}

#[tokio::test]
async fn urls_are_read_as_files_and_people_write_them() {
    let server = RedisServer::builder().password("100%zhunter%").start();
    let sentinel = RedisServer::builder().sentinel_of(&server, 1).start();
    let url = server.url_through(server.port());
    let shouted = sentinel.sentinel_url(&url).replace("redis-sentinel", "REDIS-Sentinel");
    for url in [
        format!("\"{url}\""),
        format!("'{url}'\r\n"),
        format!(" {url}\n"),
        url.replace("redis", "REDIS"),
        shouted,
    ] {
        let locks =
            LockManager::connect(&url).await.unwrap_or_else(|error| panic!("{url}: {error}"));
        release(locks.acquire("room", &PATIENT).await.expect("it is free")).await;
    }
    let address = format!("127.0.0.1:{}", server.port());
    for (url, advice) in [
        (
            format!("{address},password=hunter2=,ssl=True,abortConnect=False"),
            "`rediss://:PASSWORD@host:6380`",
        ),
        (format!("\"redis://:hunter2@{address}"), "a quote that does not enclose all of it"),
        (format!("redis://:hunter%ff@{address}"), "`%25`"),
        (format!("redis://:hunter%41@{address}"), "`%25`"),
        (format!("redis://{address}/0#main"), "no part after a `#`"),
        (format!("redis://:hunter2@{address}/0#main"), "no part after a `#`"),
    ] {
        let error = refusal(&url).await;
        assert!(error.contains(advice), "{error}");
    }
}

#[tokio::test]
async fn missing_right_of_the_sentinels_user_is_named() {
    let server = RedisServer::start();
    let (master, address) = ("+sentinel|master", "+sentinel|get-master-addr-by-name");
    let users = [("first", master), ("second", address), ("both", &format!("{master} {address}"))];
    let sentinel = users.iter().fold(RedisServer::builder(), |builder, (name, rules)| {
        builder.user(name, "hunter2", rules)
    });
    let sentinel = sentinel.sentinel_of(&server, 1).start();
    let url = |user| {
        format!(
            "{}&sentinelUsername={user}&sentinelPassword=hunter2",
            sentinel.sentinel_url(&server.url_through(server.port()))
        )
    };
    assert!(refusal(&url("first")).await.contains(&format!("`{address}`")));
    assert!(refusal(&url("second")).await.contains(&format!("`{master}`")));
    LockManager::connect(&url("both")).await.expect("these rules suffice");
}

#[cfg(feature = "tls")]
#[tokio::test]
async fn plain_sentinels_lead_to_a_tls_server() {
    let server = RedisServer::builder().tls().start();
    let sentinel = RedisServer::builder().tls().sentinel_of(&server, 1).start();
    let root = std::fs::read(server.ca_certificate()).expect("it exists");
    let builder = LockManager::builder().tls(cache_lock::TlsConfig::new().root_certificate(root));
    let url = sentinel.sentinel_url(&server.tls_url()) + "&sentinelTls=false";
    let locks = builder.connect(&url).await.expect("the sentinel's port is plain");
    release(locks.acquire("room", &PATIENT).await.expect("it is free")).await;
}

/// `TIME` returns integers, as in Dragonfly's source, and its clock counts whole milliseconds.
#[cfg(feature = "heavy")]
#[tokio::test(flavor = "multi_thread")]
async fn tokens_rise_where_time_is_a_pair_of_coarse_integers() {
    const COARSE: &str =
        "(function(time) return {time[1] + 0, time[2] - time[2] % 1000} end)(redis.call('TIME'))";
    let server = RedisServer::start();
    let front =
        Proxy::with_rule(server.port(), |command, _| match command.first().map(String::as_str) {
            Some("EVALSHA") => Verdict::Refuse("ERR unknown command"),
            Some("EVAL") => Verdict::Instead(
                command.iter().map(|word| word.replace("redis.pcall('TIME')", COARSE)).collect(),
            ),
            _ => Verdict::Pass,
        });
    let locks = LockManager::connect(&server.url_through(front.port())).await.expect("it runs");
    let mut tokens = Vec::new();
    for _ in 0..200 {
        tokens.push(
            locks.run("room", &PATIENT, async |guard| guard.token()).await.expect("it is free"),
        );
        let set = locks.acquire_all(["room", "table"], &PATIENT).await.expect("they are free");
        tokens.push(set[0].token());
        set.release().await.expect("it replies");
    }
    assert!(
        tokens[0].as_i64() % 1000 == 0 && tokens.is_sorted_by(|earlier, later| earlier < later),
        "{tokens:?}"
    );
}

async fn ticket_is_adopted_with_whitespace_around_it(store: TestStore) {
    let locks = store.manager().await;
    for (key, before, after) in
        [("job", "", "\n"), ("job", "\u{feff} ", " \r\n"), ("ends in a space ", "", "")]
    {
        let guard = locks.acquire(key, &PATIENT).await.expect("it is free");
        let ticket = guard.into_ticket().await.expect("it is held");
        let read: LockTicket = format!("{before}{ticket}{after}").parse().expect("it is a ticket");
        assert_eq!(read, ticket);
        let adopted = locks.adopt(&read, &PATIENT).await.expect("it is valid");
        assert_eq!(adopted.key().as_str(), key);
        release(adopted).await;
    }
}

on_each_store_but_quorum!(ticket_is_adopted_with_whitespace_around_it);

#[test]
fn huge_ticket_is_refused_when_it_is_parsed() {
    let long = "x".repeat(1 << 20);
    for text in [format!("cl0:{long}k job"), format!("cl0:a:bk {long}")] {
        assert_matches!(text.parse::<LockTicket>(), Err(LockError::InvalidTicket));
    }
}

#[tokio::test]
async fn fencing_token_comes_back_from_its_integer() {
    let token = LockManager::in_memory()
        .run("job", &PATIENT, async |guard| guard.token())
        .await
        .expect("it is free");
    assert_eq!((token.as_i64().try_into(), format!("{token}\n").parse()), (Ok(token), Ok(token)));
    for wrong in ["", "0", "-1", "1.5", "9007199254740992"] {
        assert!(wrong.parse::<FencingToken>().is_err(), "{wrong}");
    }
}

#[test]
fn error_of_options_for_names_its_prefix() {
    let build = |prefix, options| {
        LockManager::builder().options_for(prefix, options).in_memory(MemoryStore::new())
    };
    let error =
        build("suite", LockOptions::new().expire(Duration::ZERO)).expect_err("it is too short");
    assert!(error.to_string().starts_with("`expire` of the prefix `suite` is"), "{error}");
}

#[tokio::test]
async fn lock_is_lost_as_soon_as_the_memory_store_loses_it() {
    let store = MemoryStore::new();
    let locks = LockManager::builder().in_memory(store.clone()).expect("the settings are valid");
    let other = locks.acquire("other", &PATIENT).await.expect("it is free");
    for round in 0..200 {
        let mut guard = locks.acquire("job", &PATIENT).await.expect("it is free");
        if round % 2 == 0 {
            guard = locks
                .adopt(&guard.into_ticket().await.expect("it is held"), &PATIENT)
                .await
                .expect("it is valid");
        }
        store.lose("job");
        assert!(guard.is_lost() && !other.is_lost(), "round {round}");
        assert_eq!(guard.lost().await, LostReason::Gone);
    }
}

#[cfg(feature = "heavy")]
async fn candidate_warns_once_for_each_outage_and_learns_of_a_shutdown() {
    let log = Log::record();
    let server = RedisServer::builder().config("appendonly", "yes").start();
    let key = LockKey::from("chair-of-outages");
    server.cli(&["SET", key.as_str(), "another library"]);
    let locks = LockManager::connect(&server.url()).await.expect("it runs");

    let has_led = Arc::new(AtomicBool::new(false));
    let campaign = |key: LockKey| {
        let locks = locks.clone();
        let has_led = Arc::clone(&has_led);
        tokio::spawn(async move {
            locks
                .lead(key, &PATIENT, async move |_| {
                    has_led.store(true, SeqCst);
                    std::future::pending::<ControlFlow<()>>().await
                })
                .await
        })
    };
    let candidate = campaign(key.clone());
    let warnings = || {
        log.about(&key)
            .iter()
            .filter(|record| record.message().contains("waiting for the server"))
            .count()
    };

    for outage in 1..=2 {
        eventually("it polls", || server.calls("pttl") > 2).await;
        assert_eq!(warnings(), outage - 1);

        server.kill();
        eventually("it has warned", || warnings() >= outage).await;

        // Many retries fail meanwhile.
        locks.acquire("other", &PATIENT.timeout(ms(300))).await.expect_err("it is down");
        server.restart(Data::Keep);

        // Within this time, a further outage would only be counted.
        tokio::time::sleep(ms(10_000)).await;
        assert_eq!(warnings(), outage);
    }

    let leader = campaign("free-chair".into());
    eventually("it leads", || has_led.load(SeqCst) && locks.in_hand().leases == 1).await;
    locks.shutdown().await;
    assert_matches!(candidate.await.expect("no panic"), Err(LockError::ShutDown));
    assert_matches!(leader.await.expect("no panic"), Err(LockError::Lost { .. }));
}

#[tokio::test]
async fn ticket_of_a_key_that_ends_in_whitespace_is_adopted() {
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("the server runs");
    for key in ["job ", "job\n", "job\r\n"] {
        let guard = locks.lock(key).await.expect("it is free");
        let text = guard.into_ticket().await.expect("it is held").to_string();
        let ticket = text.parse().expect("it is a ticket");
        let adopted = locks.adopt(&ticket, &LockOptions::new()).await.expect("it is valid");
        assert_eq!(adopted.key().as_str(), key);
    }
}

#[tokio::test]
async fn set_whose_prefixes_differ_in_their_holds_is_refused() {
    let minute = LockOptions::new().hold_at_least(Duration::from_mins(1));
    let builder = LockManager::builder().options_for("payout", minute).options_for("tax", minute);
    let locks = builder.in_memory(MemoryStore::new()).expect("it is valid");

    for other in ["account:1", "wallet:1"] {
        let keys = ["payout:1", other];
        let error = locks.acquire_all(keys, &LockOptions::new()).await.expect_err(other);
        assert_matches!(error, LockError::InvalidOption { option: "hold_at_least", .. }, "{error}");

        let own = LockOptions::new().hold_at_least(Duration::ZERO);
        drop(locks.acquire_all(keys, &own).await.expect("the call sets its own"));
    }

    drop(locks.acquire_all(["payout:1", "tax:1"], &LockOptions::new()).await.expect("they agree"));
    assert!(locks.try_lock("tax:1").await.expect("no failure").is_none());
}

#[tokio::test]
async fn rejected_password_that_ends_in_white_space_is_explained() {
    let server = RedisServer::builder().user("app", "word", "~* &* +@all").start();
    let url = |login: &str| format!("redis://{login}127.0.0.1:{}", server.port());
    let provider =
        || async { Ok::<_, std::io::Error>(cache_lock::Credentials::new("app", "word\n")) };

    for error in [
        LockManager::connect(&url("app:word%0A@")).await,
        LockManager::connect(&url("app:word%0D%0A@")).await,
        LockManager::builder().credentials(provider).connect(&url("")).await,
    ] {
        let error = error.expect_err("it is wrong").to_string();
        assert!(error.contains("ends in white space") && !error.contains("%25"), "{error}");
    }

    // A file has put the line break into both places.
    server.cli(&["ACL", "SETUSER", "app", "resetpass", ">word\n"]);
    let error = LockManager::connect(&url("app:word\n@")).await.expect_err("it is wrong");
    assert!(error.to_string().contains("ends in white space"), "{error}");

    let error = LockManager::connect(&url("app:wrong@")).await.expect_err("it is wrong");
    assert!(!error.to_string().contains("white space"), "{error}");
}
