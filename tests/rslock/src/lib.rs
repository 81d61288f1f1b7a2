//! Nothing but tests: see `tests/quorum.rs`.
