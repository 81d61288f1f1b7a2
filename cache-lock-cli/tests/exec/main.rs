//! `cache-lock exec` on real servers. The tests read `/proc` and use GNU's tools.

#![cfg(target_os = "linux")]

mod common;
mod container;
mod descendants;
mod draining;
mod ends;
mod exclusion;
mod failover;
mod family;
mod flock;
mod hold_at_least;
mod killed;
mod lost;
mod nested;
mod outages;
mod signals;
mod terminal;
