//! The tests that need private items of several layers. They are left out of the package, since
//! they need unpublished crates.

mod damaged_input;
#[cfg(feature = "replay")]
mod replay;
