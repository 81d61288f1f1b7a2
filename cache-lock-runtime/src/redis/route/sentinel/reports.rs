//! Chooses the primary from the reports of the sentinels.
//!
//! The highest configuration epoch counts, because a sentinel that is cut off still names the old
//! primary. For the same reason a sentinel's last reply counts for a while after it has gone, unless
//! that primary is unusable and a live majority names another. Within an epoch, the majority decides.

use std::{cmp::Reverse, time::Duration};

use crate::{redis::node::address::Address, types::error::BackendError, util::clock::Instant};

/// How long a sentinel's last reply counts after the sentinel has gone. With less, one that is cut
/// off leads the manager back to the old primary sooner. With more, an old epoch wins for longer
/// after an operator has reset the epochs.
const FORGET_REPLY_AFTER: Duration = Duration::from_mins(1);

/// What is known about one sentinel.
#[derive(Clone, Default)]
pub(super) struct Report {
    /// The primary that it reported last, and when.
    pub(super) named: Option<(NamedPrimary, Instant)>,
    /// Why it is not responding now.
    pub(super) failure: Option<BackendError>,
}

impl Report {
    /// The primary that the sentinel reported, if that report still counts.
    fn primary(&self) -> Option<&NamedPrimary> {
        let (named, at) = self.named.as_ref()?;
        (self.failure.is_none() || Instant::now() < *at + FORGET_REPLY_AFTER).then_some(named)
    }
}

#[derive(Clone)]
pub(super) struct NamedPrimary {
    /// Rises with each failover.
    pub(super) epoch: u64,
    pub(super) address: Address,
}

/// Chooses the primary from all reports. Returns an error if all sentinels have failed, and `None`
/// if one may still report.
pub(super) fn outcome(all: &[Report]) -> Option<Result<Address, BackendError>> {
    // If no sentinel is reachable, use the last report, however old: the primary may still be up.
    let last = || latest(all.iter().filter_map(|report| Some(&report.named.as_ref()?.0)));
    if let Some(named) = latest(all.iter().filter_map(Report::primary)).or_else(last) {
        return Some(Ok(named.address.clone()));
    }

    common_failure(all).map(|error| Err(error.clone()))
}

/// Forgets the reports of unreachable sentinels, if most sentinels are live and agree on another
/// primary. The live ones have a lower epoch after `SENTINEL REMOVE` and `MONITOR`. Returns whether
/// anything was forgotten.
pub(super) fn forget_outvoted(all: &mut [Report]) -> bool {
    let Some(of_live) = latest(live(all)) else { return false };

    let is_outvoted =
        2 * votes(live(all), of_live) > all.len() && names_another(all, &of_live.address);
    if !is_outvoted {
        return false;
    }

    for report in all.iter_mut().filter(|report| report.failure.is_some()) {
        report.named = None;
    }
    true
}

/// Whether most sentinels have named a primary, at any time.
pub(super) fn has_majority(all: &[Report]) -> bool {
    2 * all.iter().filter(|report| report.named.is_some()).count() > all.len()
}

/// Whether a new manager knows enough: most sentinels have responded, and the others cannot outvote
/// them.
pub(super) fn is_settled(all: &[Report]) -> bool {
    let has_responded = |report: &Report| report.named.is_some() || report.failure.is_some();
    if all.iter().all(has_responded) {
        return true;
    }

    let named = || all.iter().filter_map(Report::primary);
    let Some(chosen) = latest(named()) else { return false };
    let is_disputed =
        named().any(|other| other.epoch == chosen.epoch && other.address != chosen.address);

    if is_disputed { 2 * votes(named(), chosen) > all.len() } else { has_majority(all) }
}

/// The name of a primary that a live sentinel reports in place of the chosen one.
pub(super) fn dissent(all: &[Report]) -> Option<String> {
    let chosen = outcome(all)?.ok()?;
    let other = live(all).find(|named| named.address != chosen)?;

    Some(other.address.name())
}

/// Why no sentinel responds, if none does. A permanent failure is the most useful one to report.
pub(super) fn common_failure(all: &[Report]) -> Option<&BackendError> {
    let failures: Option<Vec<_>> = all.iter().map(|report| report.failure.as_ref()).collect();
    let failures = failures?;

    failures.iter().find(|error| !error.is_transient()).or(failures.first()).copied()
}

fn live(all: &[Report]) -> impl Iterator<Item = &NamedPrimary> + Clone {
    all.iter().filter(|report| report.failure.is_none()).filter_map(Report::primary)
}

/// Returns the report with the highest epoch, and among those with the most votes. The address
/// decides a tie, so that all clients agree, whatever the order in their URLs.
fn latest<'a>(named: impl Iterator<Item = &'a NamedPrimary> + Clone) -> Option<&'a NamedPrimary> {
    let rank =
        |one: &&NamedPrimary| (one.epoch, votes(named.clone(), one), Reverse(one.address.name()));
    named.clone().max_by_key(rank)
}

fn votes<'a>(named: impl Iterator<Item = &'a NamedPrimary>, primary: &NamedPrimary) -> usize {
    named.filter(|other| other.address == primary.address).count()
}

pub(super) fn names_another(all: &[Report], from: &Address) -> bool {
    matches!(outcome(all), Some(Ok(primary)) if primary != *from)
}

#[cfg(test)]
mod tests {
    use redis::IntoConnectionInfo as _;

    use super::*;
    use crate::{redis::node::settings::RedisSettings, types::error::BackendErrorKind};

    /// A sentinel that names the server at a port.
    fn names(epoch: u64, port: u16) -> Report {
        let info = ("127.0.0.1", port).into_connection_info().expect("an address");
        let address = Address::new(info, &RedisSettings::default()).expect("valid settings");
        let named = NamedPrimary { epoch, address };
        Report { named: Some((named, Instant::now())), failure: None }
    }

    fn gone(report: Report) -> Report {
        let failure = BackendError::new(BackendErrorKind::Unreachable, "it is gone");
        Report { failure: Some(failure), ..report }
    }

    fn port(all: &[Report]) -> Option<u16> {
        let primary = outcome(all)?.expect("a sentinel names one");
        primary.name().rsplit_once(':')?.1.parse().ok()
    }

    #[test]
    fn latest_configuration_counts() {
        assert_eq!(port(&[names(3, 1), names(4, 2), names(3, 1)]), Some(2));
        assert_eq!(port(&[Report::default(), names(0, 1), gone(Report::default())]), Some(1));
        let others = [Report::default(), gone(Report::default())];
        assert!(outcome(&others).is_none(), "one may still name it");
    }

    #[test]
    fn majority_decides_within_an_epoch() {
        assert_eq!(port(&[names(1, 1), names(1, 2), names(1, 2)]), Some(2));
        assert_eq!(port(&[names(1, 1), names(1, 2)]), Some(1));
        assert_eq!(port(&[names(1, 2), names(1, 1)]), Some(1));

        let silent = Report::default;
        assert!(is_settled(&[names(1, 2), names(1, 2), silent()]));
        assert!(!is_settled(&[names(1, 1), names(1, 2), silent()]));
        assert!(!is_settled(&[names(1, 1), names(1, 1), names(1, 2), silent(), silent()]));
    }

    /// The remaining sentinel may be cut off from the others, together with the old primary.
    #[test]
    fn word_of_sentinel_outlives_it_for_a_while() {
        assert_eq!(port(&[names(3, 1), gone(names(4, 2))]), Some(2));

        let mut forgotten = gone(names(4, 2));
        if let Some((_, at)) = &mut forgotten.named {
            *at = Instant::from_nanos(0);
        }
        assert_eq!(port(&[names(3, 1), forgotten.clone()]), Some(1));
        assert_eq!(port(&[forgotten]), Some(2), "no sentinel is there");
    }

    #[test]
    fn permanent_failure_is_reported() {
        let wrong = BackendError::new(BackendErrorKind::Configuration, "it has no such service");
        let wrong = Report { named: None, failure: Some(wrong) };
        let outcome = outcome(&[gone(Report::default()), wrong]);
        let error = outcome.expect("all have failed").err().expect("none names a primary");
        assert_eq!(error.kind(), BackendErrorKind::Configuration);
    }
}
