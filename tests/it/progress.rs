//! G5: callers get their turn in order, whatever other processes and callers do.

mod busy_rivals;
mod distant_turns;
mod fair_order;
mod late_callers;
mod late_tries;
mod quorum;
mod recovery;
mod silent_waiters;
mod starved;
