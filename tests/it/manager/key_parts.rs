//! A `LockKeyPart` that joins two values without a separator would give two resources one key.

use std::assert_matches;

use cache_lock::{
    LockError, LockKey, LockKeyPart, LockManager, PartWriter, SingleFlight, SingleFlightError,
    cache_lock,
};

use crate::common::store::ONCE;

/// A part with the given implementation.
#[derive(Clone, Copy)]
struct Part(fn(&mut PartWriter<'_>));

impl LockKeyPart for Part {
    fn write_part(&self, part: &mut PartWriter<'_>) {
        self.0(part);
    }
}

const JOINED: Part = Part(|part| {
    12.write_part(part);
    3.write_part(part);
});

#[track_caller]
fn assert_refused(result: Result<(), LockError>) {
    let error = result.expect_err("the key is ambiguous");
    assert_matches!(error, LockError::InvalidKey { .. });

    let text = error.to_string();
    assert!(text.contains("separator") && text.contains("push_str"), "{text}");
}

#[tokio::test]
async fn values_without_a_separator_are_refused_on_each_path() {
    #[cache_lock(prefix = "account", key = "{id}:profile")]
    async fn templated(id: Part) -> Result<(), LockError> {
        Ok(())
    }

    #[cache_lock(exact_key = key)]
    async fn exact(key: LockKey) -> Result<(), LockError> {
        Ok(())
    }

    let locks = LockManager::in_memory();
    let _entered = locks.enter();
    let key = LockKey::new("account").part(JOINED);
    let flight = SingleFlight::new();
    let flown = locks.single_flight(&key, &flight, async || Ok::<_, LockError>(())).await;

    assert_refused(flown.map_err(SingleFlightError::into_inner));
    assert_refused(templated(JOINED).await);
    assert_refused(exact(key.clone()).await);
    assert_refused(locks.lock(key.clone().part("profile")).await.map(drop));
    assert_refused(locks.lock(LockKey::new("x".repeat(500)).part(JOINED)).await.map(drop));
    assert_refused(locks.acquire_all([&key], &ONCE).await.map(drop));
    assert_refused(locks.holder(&key).await.map(drop));
}

#[tokio::test]
async fn empty_value_and_start_of_a_tuple_are_no_separators() {
    let around_empty = Part(|part| {
        "a".write_part(part);
        "".write_part(part);
        'b'.write_part(part);
    });
    let before_tuple = Part(|part| {
        String::from("a").write_part(part);
        (1, 2).write_part(part);
    });

    for part in [around_empty, before_tuple] {
        let key = LockKey::new("account").part(part);
        assert_refused(LockManager::in_memory().lock(key).await.map(drop));
    }
}

/// The remedies that the error names, and the list of the trait's documentation.
#[tokio::test]
async fn separator_or_push_str_makes_the_key_valid() {
    let separated = Part(|part| (12, 3).write_part(part));
    let unchanged = Part(|part| {
        12.write_part(part);
        part.push_str("");
        3.write_part(part);
    });
    let pushed = Part(|part| {
        part.push_str("12");
        part.push_str("3");
    });
    let route = Part(|part| {
        2.write_part(part);
        ("", 1).write_part(part);
        ("", 23).write_part(part);
    });

    for (part, text) in
        [(separated, "12:3"), (unchanged, "123"), (pushed, "123"), (route, "2:1:23")]
    {
        let guard = LockManager::in_memory().lock(LockKey::new("account").part(part)).await;
        assert_eq!(guard.expect("it is valid").key().as_str(), format!("account:{text}"));
    }
}
