//! Tickets, and the records of their kept locks.

use cache_lock::{LockTicket, ReleaseOutcome};
use test_support::RedisServer;

use super::{Outcome, PROCESS, connect, masked, store};
use crate::common::store::PATIENT;

const KEPT: &str = "cl0:app-7.4242.5f0e3a9c1b2d4e68:9d41c07be35a86f20123456789abcdefk";

#[tokio::test]
async fn stored_kept_lock_keeps_callers_out_and_names_its_process() -> Outcome {
    let server = RedisServer::start();
    store(&server, "order:7", KEPT);
    let locks = connect(&server).await;

    assert!(locks.try_lock("order:7").await?.is_none());
    let holder = locks.holder("order:7").await?.expect("it is kept");
    assert_eq!(holder.process.as_deref(), Some(PROCESS));
    Ok(())
}

#[tokio::test]
async fn stored_ticket_is_adopted() -> Outcome {
    let server = RedisServer::start();
    let locks = connect(&server).await;

    for (key, text) in [
        ("order:7", format!("{KEPT} order:7")),
        ("order:7", format!(" {KEPT} order:7\n")),
        ("ends with a space ", format!("{KEPT} ends with a space ")),
    ] {
        store(&server, key, KEPT);

        let guard = locks.adopt(&text.parse()?, &PATIENT).await?;
        assert_eq!(guard.key().as_str(), key);
        assert_eq!(masked(&server.cli(&["GET", key])), "cl0:MANAGER:ID");
        assert_eq!(guard.release().await?, ReleaseOutcome::Released);
    }
    Ok(())
}

#[tokio::test]
async fn ticket_is_written_as_its_record_and_its_key() -> Outcome {
    let server = RedisServer::start();
    let locks = connect(&server).await;

    let ticket: LockTicket = locks.acquire("order:7", &PATIENT).await?.into_ticket().await?;

    let record = server.cli(&["GET", "order:7"]);
    assert_eq!(masked(&record), "cl0:MANAGER:IDk");
    assert_eq!(ticket.to_string(), format!("{record} order:7"));
    Ok(())
}

#[test]
fn ticket_is_serialized_as_its_text() -> Outcome {
    let stored = format!("\"{KEPT} order:7\"");
    let ticket: LockTicket = serde_json::from_str(&stored)?;

    assert_eq!(ticket, format!("{KEPT} order:7").parse()?);
    assert_eq!(serde_json::to_string(&ticket)?, stored);
    Ok(())
}
