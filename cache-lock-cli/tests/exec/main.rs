//! `cache-lock exec` on real servers.

mod common;
mod container;
mod descendants;
mod draining;
mod ends;
mod exclusion;
mod failover;
mod family;
mod killed;
mod lost;
mod signals;
mod terminal;
