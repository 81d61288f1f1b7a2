//! Credentials from a provider: they rotate, expire, or are unavailable.

use std::{
    io,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
};

use cache_lock::{BackendErrorKind, Credentials, LockError, LockManager, LockOptions};
use test_support::{Proxy, RedisServer, Verdict, eventually};
use tokio::time::{Instant, sleep};

use crate::common::{
    simulated::{ms, simulated},
    store::{PATIENT, release},
};

simulated! {
    alone:
        #[cfg(feature = "heavy")] locks_survive_password_rotation,
        open_connections_get_new_credentials,
        subscribed_connection_that_refuses_new_credentials_is_replaced,
        provider_that_gives_nothing_is_named_in_error;
}

const EVERYTHING: &str = "~* &* +@all";

/// The password is repeatedly changed and all connections are cut. Each caller gets its lock, and
/// each holder keeps it.
#[cfg(feature = "heavy")]
async fn locks_survive_password_rotation() {
    const ROTATIONS: usize = 20;
    let server = Arc::new(RedisServer::builder().user("app", "0", EVERYTHING).start());
    let password = Arc::new(Mutex::new("0".to_owned()));
    let read = Arc::clone(&password);
    let locks = LockManager::builder()
        .credentials(move || {
            let password = read.lock().expect("no panic").clone();
            async move { Ok::<_, io::Error>(Credentials::new("app", password)) }
        })
        .connect(&server.url())
        .await
        .expect("the password is right");
    let held = locks.acquire("held", &PATIENT).await.expect("it is free");
    let rotating = {
        let server = Arc::clone(&server);
        tokio::spawn(async move {
            for rotation in 1..=ROTATIONS {
                let next = rotation.to_string();
                server.cli(&["ACL", "SETUSER", "app", "resetpass", &format!(">{next}")]);
                server.cli(&["CLIENT", "KILL", "USER", "app"]);
                // The provider returns the old password until it learns the new one.
                sleep(ms(20)).await;
                *password.lock().expect("no panic") = next;
                sleep(ms(80)).await;
            }
        })
    };

    while !rotating.is_finished() {
        let guard = locks.acquire("room", &PATIENT).await.expect("they are requested again");

        // A release fails while the provider has the old password, and continues in the background.
        if let Err(error) = guard.release().await {
            assert!(error.is_retryable(), "{error}");
        }
    }

    rotating.await.expect("no panic");
    assert!(!held.is_lost());

    release(held).await;
}

async fn open_connections_get_new_credentials() {
    // The test's own commands are those of another user, who needs no password.
    let server = RedisServer::builder().user("app", "word", EVERYTHING).start();
    let requests = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&requests);
    let locks = LockManager::builder()
        .credentials(move || {
            count.fetch_add(1, Ordering::Relaxed);
            async {
                let credentials = Credentials::new("app", "word");
                Ok::<_, io::Error>(credentials.valid_for(ms(200)))
            }
        })
        .connect(&server.url())
        .await
        .expect("the password is right");
    release(locks.acquire("room", &PATIENT).await.expect("it is free")).await;
    let connections = locks.in_hand().connections;
    let calls = server.calls("auth");
    eventually("each connection is authenticated again", || {
        server.calls("auth") >= calls + 3 * connections as u64
    })
    .await;
    assert!(requests.load(Ordering::Relaxed) >= 4 * connections);
    assert_eq!(locks.in_hand().connections, connections);
}

/// Some servers accept no `AUTH` after `SUBSCRIBE`.
async fn subscribed_connection_that_refuses_new_credentials_is_replaced() {
    let server = RedisServer::builder().user("app", "word", EVERYTHING).start();
    let refusals = Arc::new(AtomicUsize::new(0));
    let front = Proxy::with_rule(server.port(), {
        let refusals = Arc::clone(&refusals);
        move |parts, is_subscribed| match parts.first() {
            Some(name) if name == "AUTH" && is_subscribed => {
                refusals.fetch_add(1, Ordering::SeqCst);
                Verdict::Refuse(
                    "ERR Can't execute 'auth': only SUBSCRIBE is allowed in this context",
                )
            }
            _ => Verdict::Pass,
        }
    });
    let credentials = Credentials::new("app", "word").valid_for(ms(200));
    let provider = move || std::future::ready(Ok::<_, io::Error>(credentials.clone()));
    let builder = LockManager::builder().credentials(provider);
    let locks = builder.connect(&server.url_through(front.port())).await.expect("it is let in");
    let retained = PATIENT.retain(ms(1));
    release(locks.acquire("room", &retained).await.expect("it is free")).await;

    eventually("three are refused", || refusals.load(Ordering::SeqCst) >= 3).await;
    assert!(server.calls("subscribe") >= 3, "a connection was refused twice");
}

/// The ways in which a provider fails to return credentials in time.
#[derive(Clone, Copy, Debug)]
enum Failing {
    Fails,
    Hangs,
    Panics,
}

async fn provider_that_gives_nothing_is_named_in_error() {
    let server = RedisServer::builder().password("word").start();
    for failing in [Failing::Fails, Failing::Hangs, Failing::Panics] {
        let builder = LockManager::builder().credentials(move || async move {
            match failing {
                Failing::Fails => {}
                Failing::Hangs => std::future::pending().await,
                Failing::Panics => panic!("a provider that panics"),
            }
            Err::<Credentials, _>(io::Error::other("the vault is closed"))
        });
        let locks = builder.connect_lazy(&server.url()).expect("a URL");
        let options = LockOptions::new().timeout(ms(100));

        // A request waits for its connection for nine tenths of an attempt.
        let fails_after = if matches!(failing, Failing::Hangs) { ms(900) } else { ms(100) };

        let start = Instant::now();
        let error = locks.acquire("room", &options).await.expect_err("it has no password");
        assert_eq!(start.elapsed(), fails_after);
        let LockError::Backend { source, .. } = &error else { panic!("{failing:?}: {error:?}") };
        assert_eq!(source.kind(), BackendErrorKind::Credentials, "{failing:?}: {error}");
        assert!(error.to_string().contains("credentials") && error.is_retryable(), "{error}");
    }
}
