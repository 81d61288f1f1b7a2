//! `#[instrument]` above and below the attribute.

use std::thread;

use tracing::{Level, instrument};

use super::*;
use crate::common::log::{self, Record};

fn of_this_thread(log: &log::Log) -> Vec<Record> {
    log.matching(|record| record.thread == thread::current().id())
}

#[instrument(err)]
#[cache_lock(prefix = "ordered", timeout = "10ms")]
async fn above() -> Result<(), LockError> {
    Ok(())
}

#[cache_lock(prefix = "ordered", timeout = "10ms")]
#[instrument(err)]
async fn below() -> Result<(), LockError> {
    Ok(())
}

#[tokio::test]
async fn only_an_attribute_below_sees_a_timeout() {
    let log = log::Log::record();
    let locks = LockManager::in_memory();
    let _holder = locks.acquire("ordered", &crate::common::store::PATIENT).await.expect("free");

    locks.scope(above()).await.expect_err("held");
    let timeout = locks.scope(below()).await.expect_err("held");

    let records = of_this_thread(&log);
    assert!(records.iter().all(|record| record.span != Some("above")), "{records:?}");

    let errors: Vec<_> = records.iter().filter(|record| record.level == Level::ERROR).collect();
    let [error] = errors[..] else { panic!("{errors:?}") };
    assert_eq!(error.within, ["below"]);
    assert_eq!(error.field("error"), timeout.to_string());
}

#[derive(Debug)]
struct Login {
    user: u8,
    _password: &'static str,
}

const PASSWORD: &str = "correct horse";
const LOGIN: Login = Login { user: 7, _password: PASSWORD };

#[cache_lock(prefix = "login", key = "{user}")]
#[instrument]
async fn bare(Login { user, .. }: Login, _: &str, attempt: u8) -> Result<u8, LockError> {
    Ok(attempt)
}

#[cache_lock(prefix = "login", key = "{user}")]
#[cfg_attr(test, tracing::instrument(level = "info", err))]
async fn conditional(Login { user, .. }: &Login, attempt: u8) -> Result<u8, LockError> {
    Ok(attempt)
}

#[cache_lock(prefix = "login", key = "{user}")]
#[instrument(err, skip(_secret))]
async fn skips(Login { user, .. }: Login, _secret: &str, attempt: u8) -> Result<u8, LockError> {
    Ok(attempt)
}

#[tokio::test]
async fn what_a_pattern_skips_is_not_logged() {
    let log = log::Log::record();
    let locks = LockManager::in_memory();

    locks.scope(bare(LOGIN, PASSWORD, 3)).await.expect("free");
    locks.scope(conditional(&LOGIN, 3)).await.expect("free");
    locks.scope(skips(LOGIN, PASSWORD, 3)).await.expect("free");

    let records = of_this_thread(&log);
    assert!(!format!("{records:?}").contains(PASSWORD), "{records:?}");
    assert_eq!(records.iter().filter(|record| record.field("attempt") == "3").count(), 3);
}

#[cache_lock(prefix = "witness")]
#[instrument(skip(_first))]
async fn takes_a_part((_first, ..): (Witness, Witness)) -> Result<(), LockError> {
    Ok(())
}

#[tokio::test]
async fn what_a_pattern_skips_is_still_dropped_under_lock() {
    let of = Witnesses::new();

    of.locks.scope(takes_a_part((of.witness("a"), of.witness("b")))).await.expect("free");
    assert_eq!(of.log.take(), ["a dropped, held: true", "b dropped, held: true"]);
}
