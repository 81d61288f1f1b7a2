//! The way to the server, and its clock beside ours.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use cache_lock::LockManager;

use super::{problem::Problem, report::Report};
use crate::{
    command::client::{ask, command},
    error::Error,
};

/// Of so many trips the shortest says most about the clock.
const TRIPS: usize = 5;
/// Numbers rise after a failover if the clocks differ by less than it takes.
const APART: Duration = Duration::from_secs(1);

struct Reading {
    trip: Duration,
    server: Duration,
    /// Ours, in the middle of the trip.
    here: Duration,
}

pub(super) async fn check(locks: &LockManager, report: &mut Report) {
    let mut shortest: Option<Reading> = None;
    for _ in 0..TRIPS {
        match read(locks).await {
            Ok(reading) if shortest.as_ref().is_none_or(|least| reading.trip < least.trip) => {
                shortest = Some(reading);
            }
            Ok(_) => {}
            Err(error) => return report.miss("the server's clock, by TIME", error),
        }
    }
    let Some(Reading { trip, server, here }) = shortest else { return };
    report.figure("round_trip_microseconds", u64::try_from(trip.as_micros()).unwrap_or(u64::MAX));
    let apart = server.abs_diff(here);
    if apart > APART + trip / 2 {
        let side = if server > here { "ahead of" } else { "behind" };
        let fact = format!(
            "the server's clock is {apart:.1?} {side} this machine's clock, give or take {:.1?}",
            trip / 2
        );
        report.find(Problem::Clock, fact);
    }
}

async fn read(locks: &LockManager) -> Result<Reading, Error> {
    let sent = Instant::now();
    let (seconds, microseconds): (u64, u64) = ask(locks, command(&["TIME"])).await?;
    let trip = sent.elapsed();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let server = Duration::from_secs(seconds) + Duration::from_micros(microseconds);
    Ok(Reading { trip, server, here: now.saturating_sub(trip / 2) })
}
