use super::*;

/// A body with a lease until 700 ms is cut off at 110 ms, while another process waits.
fn after_drop(next_begins: u64) -> History {
    let mut dropped = section(0, 1, 100, 110);
    dropped.is_delayed = true;
    dropped.begun.is_renewed = true;
    dropped.begun.valid_until = millis(700);

    let mut next = section(1, 2, next_begins, next_begins + 5);
    next.begun.called = millis(105);
    next.begun.bound = millis(5_000);
    history(vec![dropped, next])
}

#[test]
fn section_during_a_lock_delay_is_found() {
    assert_eq!(rules(&after_drop(1_089)), [Rule::DelayedLockTaken]);
    assert_eq!(rules(&after_drop(1_090)), []);
    assert_eq!(status(&after_drop(1_090), Rule::DelayedLockTaken), Status::Checked);

    let mut without_delay = after_drop(111);
    without_delay.sections[0].is_delayed = false;
    assert_eq!(rules(&without_delay), []);
    assert_eq!(status(&without_delay, Rule::DelayedLockTaken), Status::NotChecked);
}

#[test]
fn fault_excuses_only_the_part_of_a_delay_that_needs_a_renewal() {
    let with_fault = |next_begins| {
        let faults = vec![Span { fault: Fault::Spin, from: millis(200), until: millis(300) }];
        History { faults, ..after_drop(next_begins) }
    };
    assert_eq!(rules(&with_fault(693)), [Rule::DelayedLockTaken]);
    assert_eq!(rules(&with_fault(694)), []);

    let with_data_loss = History { losses: vec![loss(200, 300)], ..with_fault(250) };
    assert_eq!(rules(&with_data_loss), []);
}

#[test]
fn lock_that_stays_taken_after_its_delay_is_found() {
    assert_eq!(rules(&after_drop(2_610)), []);
    assert_eq!(rules(&after_drop(2_611)), [Rule::FreeLockMissed]);
}

#[test]
fn wrapped_body_that_is_cut_off_is_found() {
    let mut history = after_drop(1_090);
    assert_eq!(status(&history, Rule::WrappedBodyCutOff), Status::NotChecked);

    history.sections[0].has_finished = Some(true);
    assert_eq!(status(&history, Rule::WrappedBodyCutOff), Status::Checked);

    history.sections[0].has_finished = Some(false);
    assert_eq!(rules(&history), [Rule::WrappedBodyCutOff]);
}
