//! The service's metrics for `/metrics`. Like those of its locks, they use the `metrics` facade.

use std::time::Duration;

use ::metrics::{
    Gauge, counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram,
};
use metrics_exporter_prometheus::{BuildError, PrometheusBuilder, PrometheusHandle};

/// Histogram buckets in seconds, from an in-memory lookup to a request that timed out.
const BUCKETS: [f64; 13] =
    [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0];

/// How a booking or a cancellation ended.
#[derive(Debug, Clone, Copy)]
pub enum Outcome {
    /// 201.
    Booked,
    /// 200.
    HadAlready,
    /// 409: another user has it.
    TakenByOther,
    /// Any other 409, and 404.
    Refused,
    /// 423.
    Locked,
    /// 503 because this replica is overloaded. The remedy is another replica, and the servers are
    /// not at fault.
    Overloaded,
    /// Any other 503.
    Failed,
    /// A booking was cancelled.
    Cancelled,
}

/// Installs the process's metrics recorder. Anything created earlier, such as a lock manager, is
/// not counted.
///
/// # Errors
/// When a recorder is already installed.
pub fn record() -> Result<PrometheusHandle, BuildError> {
    let recorded = PrometheusBuilder::new().set_buckets(&BUCKETS)?.install_recorder()?;
    describe_counter!("booking_http_requests_total", "Requests served");
    describe_histogram!(
        "booking_http_request_duration_seconds",
        "Time from the request's headers to the response's headers"
    );
    describe_counter!("booking_bookings_total", "Bookings and cancellations");
    describe_counter!("booking_passwords_hashed_total", "Passwords hashed or compared");
    describe_gauge!("booking_connections", "Open connections");
    // Register the series now, so that `rate()` sees the first login.
    counter!("booking_passwords_hashed_total").increment(0);
    Ok(recorded)
}

/// Counts a request. `route` is the route's pattern, so that clients cannot create new label
/// values.
pub fn request(method: &'static str, route: &str, status: u16, took: Duration) {
    let route = || route.to_owned();
    let status = status.to_string();
    let labels = [("method", method.to_owned()), ("route", route()), ("status", status)];
    counter!("booking_http_requests_total", &labels).increment(1);
    histogram!("booking_http_request_duration_seconds", "route" => route()).record(took);
}

/// Counts a booking or a cancellation.
pub fn booking(outcome: Outcome) {
    counter!("booking_bookings_total", "outcome" => format!("{outcome:?}")).increment(1);
}

/// Counts a password that is hashed or compared.
pub fn password_hashed() {
    counter!("booking_passwords_hashed_total").increment(1);
}

/// Counts a connection as open until this value is dropped.
#[derive(Debug)]
pub struct Connection(());

impl Connection {
    /// Increments the gauge of open connections.
    #[must_use]
    pub fn open() -> Self {
        connections().increment(1);
        Self(())
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        connections().decrement(1);
    }
}

fn connections() -> Gauge {
    gauge!("booking_connections")
}
