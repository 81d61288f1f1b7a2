//! Callers whose futures are polled late, or not at all.

mod displaced;
mod late_start;
mod offers;
mod sets;
mod slow_runtimes;
mod tries;
mod unpolled;
mod waits;
