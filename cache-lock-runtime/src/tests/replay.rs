//! Tests that replay random walks of the protocol's model (`tests/model`) on the real scripts and
//! the real state machine.

mod machine;
mod permits;
mod server;

/// Multiplies a number of walks by the variable `REPLAY`.
fn scaled(walks: u64) -> u64 {
    let factor =
        std::env::var("REPLAY").map_or(1.0, |text| text.parse().expect("REPLAY is a number"));
    (walks as f64 * factor).ceil() as u64
}
