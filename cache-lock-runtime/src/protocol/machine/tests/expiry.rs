//! A lease that expires while another thread handles the response to its renewal. That thread has
//! read the clock just before the deadline.

use std::task::{Context, Waker};

use super::*;

fn held_key(lane: Lane) -> (Key, Arc<Lease>) {
    let mut key = Key { lane, ..Key::new() };
    let holder = waiter_with(EXPIRE, EXPIRE, false);
    key.at(START, |machine| machine.join(&holder));

    let token = key.request().token;
    key.at(START, |machine| machine.on_response(&token, Ok(acquired_at_start(TokenRange::NONE))));
    (key, holder.take_handed().expect("the lock is free"))
}

#[test]
fn renewal_does_not_revive_a_lease_whose_lock_is_requested_again() {
    for lane in [Lane::Exclusive, Lane::Read] {
        let (mut key, lease) = held_key(lane);
        let deadline = lease.deadline();
        key.at(deadline, |machine| machine.join(&waiter_with(EXPIRE, EXPIRE * 2, false)));
        assert_ne!(key.request().token, lease.owner);

        let just_before = deadline - Duration::from_nanos(1);
        lease.on_extended(just_before, just_before, EXPIRE);
        assert_eq!(lease.state_at(deadline).lost_reason(), Some(LostReason::Expired));
    }
}

#[test]
fn holder_of_an_expired_lease_is_woken_after_the_event() {
    let (mut key, lease) = held_key(Lane::Exclusive);
    let mut change = None;
    lease.wake_at_change(&mut change, &mut Context::from_waker(Waker::noop()));

    key.at(lease.deadline(), |machine| machine.join(&waiter(EXPIRE * 2)));
    assert_eq!(key.effects.wake.len(), 1);
}
