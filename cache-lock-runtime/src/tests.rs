//! The tests that need private items of several layers. They are left out of the package, since
//! they need unpublished crates.

mod mutations;
mod replay;
