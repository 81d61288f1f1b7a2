//! Checks that the properties hold in every state of small configurations, and that breaking any
//! rule violates one of them.

use std::collections::BTreeSet;

use lock_model::{Broken, Config, Kinds, LockModel, properties};
use stateright::{Checker, HasDiscoveries, Model};

/// Checks all states, and returns the number of distinct ones.
fn assert_holds(config: Config) -> usize {
    let checker =
        LockModel::new(config).checker().threads(2).finish_when(HasDiscoveries::AnyFailures);
    let checker = checker.spawn_bfs().join();

    checker.assert_properties();
    checker.unique_state_count()
}

/// The maximum number of states that `assert_needed` checks with the rule intact.
const COMPARED: usize = 200_000;

/// Asserts that breaking the rule violates the property. As a control, it checks that the intact
/// model has no violation in the same number of states, up to `COMPARED`.
fn assert_needed(rule: Broken, property: &'static str, config: Config) {
    let broken = Config { broken: Some(rule), ..config.clone() };
    let wanted = HasDiscoveries::AllOf(BTreeSet::from([property]));
    let checker = LockModel::new(broken).checker().threads(2).finish_when(wanted);
    let checker = checker.spawn_bfs().join();
    assert!(checker.discovery(property).is_some(), "{rule:?} does not violate {property:?}");

    let states = checker.state_count().min(COMPARED);
    assert_holds_in_first(states, config);
}

/// Checks only the first `states` states that the search generates.
fn assert_holds_in_first(states: usize, config: Config) {
    let checker = LockModel::new(config)
        .checker()
        .threads(2)
        .target_state_count(states)
        .finish_when(HasDiscoveries::AnyFailures);
    let checker = checker.spawn_bfs().join();

    for property in properties::ALWAYS {
        assert!(checker.discovery(property).is_none(), "{property:?} is violated");
    }
}

fn faults(faults: u8, kinds: Kinds) -> Config {
    Config { faults, kinds, ..Config::default() }
}

fn cancels(cancels: u8) -> Config {
    Config { faults: 0, cancels, ..Config::default() }
}

#[test]
fn properties_hold_for_two_managers_with_two_waiters_each() {
    let config = Config { faults: 0, cancels: 1, renewals: 1, yields: 1, ..Config::default() };
    let states = assert_holds(config);
    assert!(states > 100_000, "only {states} states");
}

#[test]
fn properties_hold_with_one_fault_of_any_kind() {
    let states = assert_holds(Config { waiters: 1, cancels: 1, renewals: 1, ..Config::default() });
    assert!(states > 50_000, "only {states} states");
}

#[test]
fn properties_hold_with_two_faults_other_than_cuts() {
    let kinds = Kinds { cut: false, ..Kinds::ALL };
    let states = assert_holds(Config { waiters: 1, cancels: 1, ..faults(2, kinds) });
    assert!(states > 50_000, "only {states} states");
}

/// An exhaustive search of this configuration would take too long.
#[test]
fn properties_hold_in_the_first_million_states_with_two_faults() {
    assert_holds_in_first(1_000_000, faults(2, Kinds::ALL));
}

#[test]
fn properties_hold_for_three_managers_without_faults() {
    let config = Config { managers: 3, waiters: 1, yields: 1, ..cancels(1) };
    let states = assert_holds(config);
    assert!(states > 10_000, "only {states} states");
}

#[test]
fn properties_hold_with_leases_of_different_lengths() {
    assert_holds(Config { mixed: true, ..cancels(1) });
}

#[test]
fn properties_hold_with_unfenced_waiters() {
    assert_holds(Config { unfenced: true, renewals: 1, yields: 1, ..cancels(1) });
    assert_holds(Config { unfenced: true, waiters: 1, cancels: 1, ..Config::default() });

    assert_holds_in_first(1_000_000, Config { unfenced: true, ..faults(2, Kinds::ALL) });
}

#[test]
fn properties_hold_with_lock_sets() {
    assert_holds(Config { sets: true, yields: 1, ..cancels(1) });
    assert_holds(Config {
        sets: true,
        managers: 3,
        waiters: 1,
        yields: 1,
        retains: 1,
        ..cancels(1)
    });
    assert_holds(Config { sets: true, waiters: 1, cancels: 1, ..Config::default() });
}

#[test]
fn properties_hold_with_retained_leases() {
    let config = Config { retains: 2, unfenced: true, renewals: 1, yields: 1, ..cancels(1) };
    assert_holds(config);
    assert_holds(Config { managers: 3, waiters: 1, retains: 1, ..cancels(1) });
    assert_holds(Config { mixed: true, retains: 1, ..cancels(1) });
    assert_holds(Config { waiters: 1, retains: 1, cancels: 1, ..Config::default() });

    assert_holds_in_first(1_000_000, Config { retains: 2, ..faults(2, Kinds::ALL) });
}

#[test]
fn kept_locks() {
    assert_holds(Config { keeps: true, renewals: 1, yields: 1, ..cancels(1) });
    assert_holds(Config { keeps: true, managers: 3, waiters: 1, ..cancels(1) });
    assert_holds(Config { keeps: true, waiters: 1, cancels: 1, ..Config::default() });

    assert_holds_in_first(1_000_000, Config { keeps: true, ..faults(2, Kinds::ALL) });
}

#[test]
fn properties_hold_without_pushes() {
    assert_holds(Config { push: false, cancels: 1, waiters: 1, ..Config::default() });
    assert_holds(Config { push: false, ..cancels(1) });
}

#[test]
fn properties_hold_with_a_foreign_holder() {
    assert_holds(Config { foreign: true, waiters: 1, cancels: 1, ..Config::default() });
}

#[test]
fn a_grant_is_not_a_lease() {
    let kinds = Kinds { slow: true, pause: true, ..Kinds::NONE };
    assert_needed(Broken::ValidityFromPush, properties::EXCLUSION, faults(1, kinds));
}

#[test]
fn a_lease_counts_from_the_send_time() {
    let kinds = Kinds { slow: true, pause: true, ..Kinds::NONE };
    assert_needed(Broken::ValidityFromReply, properties::EXCLUSION, faults(1, kinds));
}

#[test]
fn a_lease_allows_for_clock_drift() {
    let kinds = Kinds { lag: true, ..Kinds::NONE };
    assert_needed(Broken::NoDrift, properties::EXCLUSION, faults(1, kinds));
}

#[test]
fn an_expired_lease_stays_invalid() {
    let kinds = Kinds { flush: true, slow: true, ..Kinds::NONE };
    let config = Config { waiters: 1, renewals: 1, ..faults(3, kinds) };
    assert_needed(Broken::Revival, properties::NO_REVIVAL, config);
}

#[test]
fn a_pass_uses_a_new_token() {
    // No fault is needed, because a pass may overtake a release.
    assert_needed(Broken::TokenReusedInPass, properties::EXCLUSION, faults(0, Kinds::NONE));
}

#[test]
fn the_token_of_an_interrupted_request_is_retired() {
    let kinds = Kinds { cut: true, ..Kinds::NONE };
    assert_needed(Broken::AskAgainAfterCut, properties::CLEAN, faults(1, kinds));
}

#[test]
fn the_take_back_of_an_interrupted_request_is_repeated() {
    let kinds = Kinds { cut: true, ..Kinds::NONE };
    assert_needed(Broken::NoForgetOfStrays, properties::CLEAN, faults(1, kinds));
}

#[test]
fn a_registered_manager_retries_soon() {
    let kinds = Kinds { lost_push: true, ..Kinds::NONE };
    assert_needed(Broken::NoTimerCap, properties::PROGRESS, faults(1, kinds));
}

#[test]
fn a_registered_manager_has_a_timer() {
    let kinds = Kinds { lost_push: true, ..Kinds::NONE };
    assert_needed(Broken::NoTimer, properties::PROGRESS, faults(1, kinds));
    assert_needed(Broken::NoTimer, properties::MOVER, faults(0, Kinds::NONE));
}

#[test]
fn fencing_tokens_are_reserved_backwards() {
    let kinds = Kinds { flush: true, ..Kinds::NONE };
    assert_needed(Broken::ForwardBlocks, properties::NOT_AHEAD, faults(0, Kinds::NONE));
    assert_needed(Broken::ForwardBlocks, properties::TOKENS_RISE, faults(1, kinds));
}

#[test]
fn a_block_has_one_fencing_token_without_a_fence() {
    let kinds = Kinds { flush: true, ..Kinds::NONE };
    assert_needed(Broken::BackwardBlockWithoutFence, properties::TOKENS_RISE, faults(1, kinds));
}

#[test]
fn a_release_compares_the_owner_token() {
    let kinds = Kinds { cut: true, ..Kinds::NONE };
    assert_needed(Broken::DeleteWithoutCompare, properties::EXCLUSION, faults(1, kinds));
}

#[test]
fn a_cancelled_waiter_leaves_the_waiting_list() {
    assert_needed(Broken::NoForgetOfWait, properties::CLEAN, cancels(1));
}

#[test]
fn a_lock_acquired_without_waiters_is_released() {
    assert_needed(Broken::NoReleaseWithoutWaiters, properties::CLEAN, cancels(1));
}

#[test]
fn both_tokens_of_an_interrupted_pass_are_taken_back() {
    let kinds = Kinds { cut: true, ..Kinds::NONE };
    let config = Config { cancels: 1, ..faults(1, kinds) };
    assert_needed(Broken::ForgetOldOnlyInPass, properties::CLEAN, config);
}

#[test]
fn an_unwanted_grant_is_released() {
    let kinds = Kinds { cut: true, ..Kinds::NONE };
    assert_needed(Broken::NoForgetOfGrant, properties::CLAIMS, faults(1, kinds));
}

#[test]
fn a_granted_token_leaves_the_waiting_list() {
    assert_needed(Broken::GrantStaysInList, properties::CLEAN, faults(0, Kinds::NONE));
}

#[test]
fn a_grant_that_overtakes_a_reply_is_remembered() {
    let none = faults(0, Kinds::NONE);
    assert_needed(Broken::GrantIgnoredWhileAsking, properties::CLAIMS, none);
}

#[test]
fn a_yield_notifies_the_next_manager() {
    let config = Config { yields: 1, ..faults(0, Kinds::NONE) };
    assert_needed(Broken::NoneToldOfYield, properties::YIELDS, config);
}

#[test]
fn a_manager_that_leaves_during_a_yield_hands_the_lock_off() {
    let config = Config { managers: 3, waiters: 1, yields: 1, ..cancels(1) };
    assert_needed(Broken::ForgetLeavesFree, properties::YIELDS, config);
}

#[test]
fn waiters_retry_on_a_new_connection() {
    let kinds = Kinds { cut: true, ..Kinds::NONE };
    assert_needed(Broken::NoAskOnReconnect, properties::MOVER, faults(1, kinds));
}

#[test]
fn releases_are_retried_on_a_new_connection() {
    let kinds = Kinds { cut: true, ..Kinds::NONE };
    assert_needed(Broken::UnansweredForgetsDropped, properties::CLEAN, faults(1, kinds));
}

#[test]
fn a_fenced_caller_gets_a_fencing_token() {
    let config = Config { unfenced: true, ..faults(0, Kinds::NONE) };
    assert_needed(Broken::HandOverWithoutNumber, properties::FENCED, config);
}

#[test]
fn a_token_that_joins_the_list_marks_the_record() {
    let none = faults(0, Kinds::NONE);
    assert_needed(Broken::JoinWithoutMark, properties::YIELDS, none);
}

#[test]
fn fair_requests_may_go_ahead_of_the_list() {
    assert_holds(Config { fair: true, ..cancels(1) });
    assert_holds(Config { fair: true, managers: 3, waiters: 1, ..cancels(1) });

    assert_needed(
        Broken::FairPassWithoutMark,
        properties::YIELDS,
        Config { fair: true, ..cancels(0) },
    );
}

#[test]
fn a_marked_token_is_the_same_token() {
    assert_needed(Broken::MarkedTokenUnknown, properties::CLEAN, faults(0, Kinds::NONE));
}

#[test]
fn an_extension_never_shortens_a_lease() {
    let kinds = Kinds { lag: true, ..Kinds::NONE };
    let config = Config { mixed: true, renewals: 1, ..faults(1, kinds) };
    assert_needed(Broken::LoweredLease, properties::EXCLUSION, config);
}

#[test]
fn properties_hold_with_early_retries() {
    assert_holds(Config { early_tries: 1, keeps: true, yields: 1, ..cancels(1) });
    assert_holds(Config { early_tries: 1, waiters: 1, retains: 1, ..Config::default() });
}

fn retains() -> Config {
    Config { retains: 1, ..faults(0, Kinds::NONE) }
}

#[test]
fn a_retained_lease_is_released_on_demand() {
    assert_needed(Broken::DemandIgnored, properties::DEMANDS, retains());
}

#[test]
fn a_lease_that_another_manager_waits_for_is_not_retained() {
    assert_needed(Broken::RetainedBesideOthers, properties::DEMANDS, retains());
}

#[test]
fn reuse_does_not_restart_a_retained_lease() {
    assert_needed(Broken::RetainedAnew, properties::EXCLUSION, retains());
}

#[test]
fn a_kept_lock_does_not_use_the_old_owner_token() {
    let config = Config { keeps: true, ..faults(0, Kinds::NONE) };
    assert_needed(Broken::KeptUnderOldToken, properties::KEPT_LONG, config);
}

#[test]
fn no_pass_is_sent_while_keep_is_pending() {
    let config = Config { keeps: true, ..faults(0, Kinds::NONE) };
    assert_needed(Broken::PassWhileKeeping, properties::KEPT_LONG, config);
}
