//! Locks that move to another process with a ticket.

mod adoption;
mod faults;
mod take_back;

use crate::common::timing::ATTEMPT;
