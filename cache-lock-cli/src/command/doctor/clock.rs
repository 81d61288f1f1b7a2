//! Measures the round trip to the server, and compares the server's clock with the local clock.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use cache_lock::private::records::ServerHandle;

use super::{problem::Problem, report::Report};
use crate::{
    command::client::{command, query},
    error::Error,
};

/// The number of round trips. The shortest one gives the best estimate of the clock offset.
const TRIPS: usize = 5;
/// Fencing tokens keep rising after a failover if the clocks differ by less than the failover
/// takes. A larger limit could miss such a difference, and a smaller one reports harmless ones.
const APART: Duration = Duration::from_secs(1);

/// In seconds. This is the length of the shortest lease.
const NODES_APART: f64 = 0.1;

struct Reading {
    trip: Duration,
    server: Duration,
    /// The local time in the middle of the round trip.
    here: Duration,
}

/// Returns the lower and upper bound of how far the server's clock is ahead of the local clock, in
/// seconds.
pub(super) async fn check(server: &ServerHandle, report: &mut Report) -> Option<(f64, f64)> {
    let Reading { trip, server, here } = match fastest_reading(server).await {
        Ok(reading) => reading,
        Err(error) => {
            report.miss("the server's clock, by TIME", error);
            return None;
        }
    };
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

    let ahead = server.as_secs_f64() - here.as_secs_f64();
    let uncertainty = trip.as_secs_f64() / 2.0;
    Some((ahead - uncertainty, ahead + uncertainty))
}

/// A lower bound on the skew between the servers' clocks, in seconds, from [`check`]'s readings.
pub(super) fn spread(clocks: &[(f64, f64)]) -> f64 {
    let latest = clocks.iter().map(|(least, _)| *least).fold(f64::MIN, f64::max);
    let earliest = clocks.iter().map(|(_, most)| *most).fold(f64::MAX, f64::min);
    latest - earliest
}

/// Compares the clocks of a cluster's nodes.
pub(super) fn compare(clocks: &[(f64, f64)], report: &mut Report) {
    let spread = spread(clocks);
    if spread > NODES_APART {
        let fact = format!(
            "the nodes' clocks differ by {spread:.1} s, so a failover or an atomic migration can end leases that much early"
        );
        report.find(Problem::Clock, fact);
    }
}

async fn fastest_reading(server: &ServerHandle) -> Result<Reading, Error> {
    let mut fastest = read(server).await?;
    for _ in 1..TRIPS {
        let reading = read(server).await?;
        if reading.trip < fastest.trip {
            fastest = reading;
        }
    }

    Ok(fastest)
}

async fn read(server: &ServerHandle) -> Result<Reading, Error> {
    let sent = Instant::now();
    let (seconds, microseconds): (u64, u64) = query(server, command(&["TIME"])).await?;
    let trip = sent.elapsed();

    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let server = Duration::from_secs(seconds) + Duration::from_micros(microseconds);
    Ok(Reading { trip, server, here: now.saturating_sub(trip / 2) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_certain_difference_between_nodes_is_reported() {
        for (clocks, is_reported) in [
            (&[(-0.3, -0.29), (0.0, 0.01)][..], true),
            (&[(-0.3, 0.3), (0.2, 0.21)], false),
            (&[], false),
        ] {
            let mut report = Report::new("", &[]);
            compare(clocks, &mut report);
            assert_eq!(report.has(Problem::Clock), is_reported, "{clocks:?}");
        }
    }
}
