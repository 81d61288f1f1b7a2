//! Keys from a request, which may be huge or contain control characters.

use std::{assert_matches, time::Duration};

use cache_lock::{
    FenceError, KeyProblem, LockError, LockKey, LockManager, LockOptions, LockTicket, MemoryStore,
    SingleFlight, SingleFlightError, cache_lock,
};

use crate::common::{
    log::Log,
    store::{ONCE, PATIENT},
};

#[cache_lock(prefix = "room", key = "{id}", combine = items, with = locks, options = options)]
async fn group(
    #[lock_shared] locks: LockManager,
    #[lock_shared] options: LockOptions,
    id: String,
    items: Vec<u8>,
) -> Result<Vec<u8>, LockError> {
    Ok(items)
}

/// Looking up the options of each prefix of a huge key would block the thread for minutes. The
/// options here are invalid, so the error shows which check comes first.
#[tokio::test]
async fn size_of_a_key_is_checked_before_any_other_work() {
    let builder = LockManager::builder().options_for("room", PATIENT);
    let locks = builder.in_memory(MemoryStore::new()).expect("the options are valid");
    let invalid = PATIENT.expire(Duration::from_millis(1));
    let key = ":".repeat(2000);

    let flight = SingleFlight::new().lock(invalid);
    let flown = locks.single_flight(&key, &flight, async || Ok::<_, LockError>(())).await;

    for error in [
        locks.acquire(&key, &invalid).await.map(drop),
        locks.acquire_read(&key, &invalid).await.map(drop),
        locks.acquire_all([&key, "room"], &invalid).await.map(drop),
        locks.acquire_all(["!", &key], &invalid).await.map(drop),
        group(locks.clone(), invalid, key.clone(), vec![1]).await.map(drop),
        flown.map_err(SingleFlightError::into_inner),
    ] {
        let error = error.expect_err("the key is too long");
        assert_matches!(
            error,
            LockError::InvalidKey { problem: KeyProblem::TooLong { .. }, .. },
            "{error}"
        );
    }
}

const FORGED: &str = "a\nWARN forged \u{1b}[2J\u{202e}";
const ESCAPED: &str = r"a\nWARN forged \u{1b}[2J\u{202e}";

#[tokio::test]
async fn errors_escape_the_control_characters_of_a_key() {
    let locks = LockManager::in_memory();
    let guard = locks.lock(FORGED).await.expect("it is free");

    let contended = locks.acquire(FORGED, &ONCE).await.expect_err("it is held");
    let invalid = locks.lock(format!("{FORGED}}}")).await.expect_err("it has a stray brace");
    let stale = FenceError::stale(&guard);

    for text in [contended.to_string(), invalid.to_string(), stale.to_string()] {
        assert!(text.contains(ESCAPED), "{text}");
    }
    for text in [format!("{contended:?}"), format!("{invalid:?}"), format!("{stale:?}")] {
        assert!(!text.contains(char::is_control), "{text}");
    }
}

#[tokio::test]
async fn log_escapes_the_control_characters_of_a_key() {
    let log = Log::record();
    let builder = LockManager::builder().namespace("a");
    let locks = builder.in_memory(MemoryStore::new()).expect("the namespace is valid");

    // The first key repeats the namespace, so a warning quotes it in its message.
    for key in [format!("a:{FORGED}"), format!("{FORGED}:1"), format!("{FORGED}:2")] {
        let guard = locks.lock(&key).await.expect("it is free");
        let soon = LockOptions::new().timeout(Duration::from_millis(1));
        locks.acquire(&key, &soon).await.expect_err("it is held");

        locks.force_release(&key).await.expect("the store replies");
        guard.lost().await;
    }
    locks.shutdown().await;

    let records = log.matching(|record| record.fields.values().any(|text| text.contains("forged")));
    for record in &records {
        assert!(!record.fields.values().any(|text| text.contains(char::is_control)), "{record:?}");
    }

    assert!(records.iter().any(|record| record.span.is_some()));
    assert!(records.iter().any(|record| record.message().contains(ESCAPED)));
    assert!(records.iter().any(|record| record.field("keys").contains(ESCAPED)));
}

#[tokio::test]
async fn key_and_ticket_keep_their_control_characters() {
    let locks = LockManager::in_memory();
    assert_eq!(LockKey::new(FORGED).to_string(), FORGED);

    let guard = locks.lock(FORGED).await.expect("it is free");
    let ticket = guard.into_ticket().await.expect("the store replies");

    let ticket: LockTicket = ticket.to_string().parse().expect("it is a ticket");
    assert_eq!(ticket.key().as_str(), FORGED);
}
