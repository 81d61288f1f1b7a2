//! Tests that replay random walks of the protocol's model (`tests/model`) on the real scripts and
//! the real state machine.

mod machine;
mod permits;
mod server;
