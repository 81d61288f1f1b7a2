//! Several locks at once.

mod acquisition;
mod faults;
mod prefixes;
mod times;

use crate::common::timing::ATTEMPT;
