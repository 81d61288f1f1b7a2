//! The rules about changes of a cluster's topology: strangers get no record, and first tries
//! succeed.

use super::{
    liveness::lag,
    rule::{Rule, Violation},
};
use crate::{
    clock::nanos,
    history::{History, Stranger},
    store::IDLE_ATTEMPT,
    wire::FirstTry,
};

pub(super) fn check_strangers(history: &History, found: &mut Vec<Violation>) {
    for Stranger { port, is_cluster, started, writes, .. } in &history.strangers {
        if *writes > 0 {
            let what = if *is_cluster { "node of another cluster" } else { "standalone server" };
            let text = format!("the {what} that took port {port} executed {writes} writes");
            found.push(Violation { rule: Rule::RecordOnStranger, at: *started, text, key: None });
        }
    }
}

/// The tries that had time to load the slot map. A request waits for it for half of its attempt,
/// and the process was scheduled for at least half of that time.
pub(super) fn undisturbed_tries(history: &History) -> impl Iterator<Item = &FirstTry> {
    history.first_tries.iter().filter(|FirstTry { process, called, returned, .. }| {
        let lags = history.lags.get(process).into_iter().flatten();
        lag(lags, *called, *returned) <= nanos(IDLE_ATTEMPT / 4)
    })
}

pub(super) fn check_first_tries(history: &History, found: &mut Vec<Violation>) {
    for FirstTry { process, idler, called, returned, failure } in undisturbed_tries(history) {
        if let Some(failure) = failure {
            let text = format!(
                "process {process}: the first try of the manager `{idler:?}` failed after {} ms: {failure}",
                (returned - called) / 1_000_000
            );
            found.push(Violation { rule: Rule::FirstTryFailed, at: *returned, text, key: None });
        }
    }
}
