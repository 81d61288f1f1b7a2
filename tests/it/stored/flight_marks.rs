//! The two records of a single flight that hold no value: the marker of a value that could not be
//! recorded, and the note of an invalidation.

use std::{assert_matches, time::Duration};

use cache_lock::{LockError, SingleFlight, SingleFlightError, single_flight::Recorded};
use test_support::RedisServer;

use super::{Outcome, connect, store};
use crate::common::store::PATIENT;

const RECORDED: SingleFlight<Recorded> =
    SingleFlight::new().lock(PATIENT).record(Duration::from_hours(1));

const MARKER: &str = "!unrecordable";
const NOTE: &str = "rate:{rate:usd}:v0.void:result";

#[tokio::test]
async fn marker_is_written_and_read() -> Outcome {
    let server = RedisServer::start();
    store(&server, "rate:{rate:usd}:result", MARKER);
    let locks = connect(&server).await;
    let compute = async || Ok::<_, LockError>(f64::NAN);

    let error = locks.single_flight("rate:usd", &RECORDED, compute).await.expect_err("it has run");
    assert_matches!(error, SingleFlightError::Lock(LockError::UnrecordableValue { .. }));

    locks.single_flight("rate:gbp", &RECORDED, compute).await?;
    assert_eq!(server.cli(&["GET", "rate:{rate:gbp}:result"]), MARKER);
    Ok(())
}

#[tokio::test]
async fn note_is_written_and_obeyed() -> Outcome {
    let server = RedisServer::start();
    let locks = connect(&server).await;

    let compute = async || {
        store(&server, NOTE, "1");
        Ok::<_, LockError>(1.08)
    };
    locks.single_flight("rate:usd", &RECORDED, compute).await?;
    assert_eq!(server.cli(&["EXISTS", "rate:{rate:usd}:result"]), "0");

    server.cli(&["DEL", NOTE]);
    let _held = locks.acquire("rate:usd", &PATIENT).await?;
    locks.invalidate("rate:usd", &RECORDED).await?;
    assert_eq!(server.cli(&["GET", NOTE]), "1");
    Ok(())
}
