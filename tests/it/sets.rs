//! Several locks at once.

mod acquisition;
mod faults;
mod slow_callers;
mod times;

use crate::common::timing::ATTEMPT;
