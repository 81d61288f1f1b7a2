//! This crate contains only tests. See `tests/quorum.rs`.
