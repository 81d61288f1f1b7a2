//! A flash sale over MongoDB, guarded by `cache-lock`: many buyers at once, few units.
//!
//! Start with [`sale`], which has one short file for each way to sell. The folder `harness` runs
//! buyers against those purchases, injects faults and reports the result. You need not read it.

pub mod harness;
pub mod sale;
