//! This crate contains only tests. See `tests/fork.rs`.
