//! The values that single flights record.

use std::time::Duration;

use cache_lock::{SingleFlight, single_flight::Recorded};
use test_support::RedisServer;

use super::{Outcome, connect, store};
use crate::common::store::PATIENT;

const RECORDED: SingleFlight<Recorded> =
    SingleFlight::new().lock(PATIENT).record(Duration::from_hours(1));

type Rate = (f64, String);

fn rate(value: f64) -> Rate {
    (value, "EUR".to_owned())
}

async fn compute() -> Result<Rate, !> {
    Ok(rate(0.5))
}

#[tokio::test]
async fn flight_returns_the_stored_value_of_its_version() -> Outcome {
    let server = RedisServer::start();
    store(&server, "rate:{rate:usd}:result", r#"[1.08,"EUR"]"#);
    store(&server, "rate:{rate:usd}:v2:result", r#"[1.09,"EUR"]"#);
    let locks = connect(&server).await;

    assert_eq!(locks.single_flight("rate:usd", &RECORDED, compute).await?, rate(1.08));
    assert_eq!(locks.single_flight("rate:usd", &RECORDED.version(2), compute).await?, rate(1.09));
    Ok(())
}

#[tokio::test]
async fn stored_value_is_read_while_its_lock_is_taken() -> Outcome {
    let server = RedisServer::start();
    let holder = connect(&server).await;
    let _held = holder.acquire("rate", &PATIENT).await?;
    store(&server, "rate:{rate}:result", r#"[1.08,"EUR"]"#);

    let locks = connect(&server).await;
    assert_eq!(locks.single_flight("rate", &RECORDED, compute).await?, rate(1.08));
    Ok(())
}

#[tokio::test]
async fn value_is_written_as_json_under_its_version() -> Outcome {
    let server = RedisServer::start();
    let locks = connect(&server).await;

    for (flight, name) in
        [(RECORDED, "rate:{rate:usd}:result"), (RECORDED.version(2), "rate:{rate:usd}:v2:result")]
    {
        locks.single_flight("rate:usd", &flight, compute).await?;
        assert_eq!(server.cli(&["GET", name]), r#"[0.5,"EUR"]"#);
    }
    Ok(())
}
