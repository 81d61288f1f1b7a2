//! Exclusive locks: exclusion, fencing, leases, waiting and cancellation.

mod batches;
mod body;
mod cancellation;
mod deadlines;
mod ends;
mod exclusion;
mod fencing;
mod hold_at_least;
mod inner_errors;
mod lease;
mod migration;
mod names;
mod nested;
mod ownership;
mod processes;
mod unfenced;
mod waiting;
mod without_pushes;
