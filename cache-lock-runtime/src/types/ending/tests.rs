//! The rules as a table. The lock is acquired at 0 ms, and its section ends at 100 ms.

use std::time::Duration;

use super::{
    Disposal::{Delay, Keep, Release},
    Stage::{Cancelled, Completed, Dropped, Ticket, Unstarted},
    *,
};
use crate::types::{
    kind::Lane,
    options::{OnDrop, OnLost, Role},
};

const FLIGHT: Role = Role::Flight { is_repeatable: false };

fn at(milliseconds: u64) -> Instant {
    Instant::from_nanos(milliseconds * 1_000_000)
}

fn of(role: Role) -> Settings {
    Settings { role, ..Settings::of(Duration::ZERO, Duration::from_secs(10)) }
}

fn usual_times() -> Times {
    Times { acquired: at(0), inner_cut_off: None, limit: Instant::FAR, now: at(100) }
}

#[test]
fn stage_and_options_decide_what_becomes_of_the_lock() {
    let body = of(Role::Body);
    let cancel = Settings { on_drop: Some(OnDrop::Cancel), ..body };
    let job = |time| Settings { hold_at_least: Duration::from_millis(time), ..body };
    let dropped = Dropped(at(90));

    let table = [
        (Unstarted, body, Release),
        (Completed, body, Release),
        (dropped, body, Delay(at(1090))),
        (Cancelled(at(90)), body, Delay(at(1090))),
        (dropped, Settings { on_drop: Some(OnDrop::Delay), ..body }, Delay(at(1090))),
        (dropped, Settings { on_lost: OnLost::Finish, ..body }, Delay(at(1090))),
        (dropped, cancel, Release),
        (Cancelled(at(90)), cancel, Release),
        (dropped, of(Role::Term), Delay(at(1090))),
        (dropped, of(Role::Group), Delay(at(1090))),
        (dropped, of(FLIGHT), Release),
        (dropped, Settings { lane: Lane::Read, ..body }, Release),
        (dropped, Settings { lane: Lane::Permit, ..body }, Release),
        (Unstarted, job(5000), Release),
        (Completed, job(5000), Keep(at(5000))),
        (Completed, job(100), Release),
        (dropped, job(5000), Keep(at(5000))),
        (dropped, job(300), Keep(at(1090))),
        (dropped, job(100), Delay(at(1090))),
        (Cancelled(at(90)), job(5000), Delay(at(1090))),
        (Ticket(at(700)), of(Role::Guard), Disposal::Ticket(at(700))),
        (Ticket(at(700)), job(5000), Disposal::Ticket(at(700))),
    ];

    for (stage, settings, expected) in table {
        assert_eq!(decide(stage, &settings, usual_times()), expected, "{stage:?}, {settings:?}");
    }
}

#[test]
fn delay_counts_from_the_last_cut_off_and_ends_with_the_lease() {
    let body = of(Role::Body);
    let cancel = Settings { on_drop: Some(OnDrop::Cancel), ..body };
    let inner = Times { inner_cut_off: Some(at(40)), ..usual_times() };

    let table = [
        (Completed, body, inner, Delay(at(1040))),
        (Completed, cancel, inner, Release),
        (Completed, body, Times { now: at(1040), ..inner }, Release),
        (Dropped(at(90)), body, inner, Delay(at(1090))),
        (Dropped(at(90)), body, Times { limit: at(500), ..inner }, Delay(at(500))),
    ];

    for (stage, settings, times, expected) in table {
        assert_eq!(decide(stage, &settings, times), expected, "{stage:?}, {times:?}");
    }
}

#[test]
fn role_and_on_lost_decide_whether_a_loss_is_reported() {
    let table = [
        (Role::Body, OnLost::Cancel, true),
        (Role::BlockingBody, OnLost::Cancel, true),
        (Role::Group, OnLost::Cancel, true),
        (Role::Body, OnLost::Finish, false),
        (Role::BlockingBody, OnLost::Finish, false),
        (Role::Group, OnLost::Finish, false),
        (Role::Term, OnLost::Cancel, false),
        (FLIGHT, OnLost::Cancel, false),
    ];

    for (role, on_lost, expected) in table {
        let policy = Settings { on_lost, ..of(role) }.policy();
        assert_eq!(policy.reports_loss, expected, "{role:?}, {on_lost:?}");
    }
}
