//! Finds the records that are left on a server when no caller is active.

use std::{
    collections::HashSet,
    thread::sleep,
    time::{Duration, Instant},
};

use test_support::Reply;

use crate::{
    clock::{self, millis},
    key::Group,
    schedule::{FURTHEST_JUMP, LONG_LEASE},
};

/// How long an idle manager may take to remove its records from the store.
const CLEAN: Duration = Duration::from_secs(3);

/// The milliseconds for which the record of a fleet group outlasts its verdict.
const VERDICT_LIFETIME: i64 = 20_000;

/// Runs a command on the server. Returns `None` if there is no reply.
pub(super) type Control<'a> = dyn FnMut(&[&str]) -> Option<Reply> + 'a;

/// The records that idle managers have left although they had time to remove them. `promoted` is
/// when a replica was last promoted.
pub(super) fn left(control: &mut Control<'_>, promoted: u64, dead: &HashSet<u32>) -> Vec<String> {
    let until = Instant::now() + CLEAN;
    loop {
        let left = left_now(control, promoted, dead);
        if left.is_empty() || Instant::now() > until {
            return left;
        }
        sleep(Duration::from_millis(50));
    }
}

fn left_now(control: &mut Control<'_>, promoted: u64, dead: &HashSet<u32>) -> Vec<String> {
    let Some(Reply::Array(keys)) = control(&["KEYS", "*"]) else {
        return vec!["the server does not respond".to_owned()];
    };
    let keys: Vec<_> = keys.iter().map(Reply::to_string).collect();

    let mut left = Vec::new();
    for key in &keys {
        left.extend(left_of_fleet(control, key));
    }

    // Fences stay for a day, and single-flight results until they expire.
    for key in keys.iter().filter(|key| !key.ends_with(":fence") && !key.ends_with(":result")) {
        left.extend(left_of_lock(control, key, promoted, dead));
    }
    left
}

/// Describes the owner tokens that living processes have left in a lock or among its waiters.
fn left_of_lock(
    control: &mut Control<'_>,
    key: &str,
    promoted: u64,
    dead: &HashSet<u32>,
) -> Vec<String> {
    let reply = if key.ends_with(":waiting") {
        control(&["ZRANGE", key, "0", "-1"])
    } else {
        control(&["GET", key])
    };
    let tokens = match reply {
        Some(Reply::Array(tokens)) => tokens,
        // The key has been removed meanwhile.
        Some(Reply::Nil) | None => return Vec::new(),
        Some(token) => vec![token],
    };

    let ttl = match control(&["PTTL", key]) {
        Some(Reply::Integer(ttl)) => ttl,
        _ => 0,
    };

    // The promoted replica may have missed the release. The record then stays until its lease
    // expires.
    let age = millis(LONG_LEASE.saturating_sub(ttl.unsigned_abs()));
    let granted = clock::now().saturating_sub(age);
    let jump = millis(FURTHEST_JUMP.unsigned_abs() + 1_000);
    if key.contains(Group::Long.name()) && granted <= promoted + jump {
        return Vec::new();
    }

    let mut left = Vec::new();
    for token in tokens.iter().map(Reply::to_string) {
        if !process_of(&token).is_some_and(|process| dead.contains(&process)) {
            left.push(format!("{key} still contains {token}, and expires in {ttl} ms"));
        }
    }
    left
}

/// Describes a pointer or the record of a fleet group, unless that record has its verdict and is
/// about to expire.
///
/// A dead leader is no excuse. Its pointer lasts for at most 3 s and its group for 5 s, and a run
/// ends with 5 s without faults.
fn left_of_fleet(control: &mut Control<'_>, key: &str) -> Option<String> {
    let (what, may_stay) = match key.rsplit_once('.')?.1 {
        "open:result" => ("points to a group", false),
        "group:result" => match control(&["HEXISTS", key, "done"]) {
            Some(Reply::Integer(1)) => ("has a verdict", true),
            _ => ("has no verdict", false),
        },
        _ => return None,
    };

    match control(&["PTTL", key]) {
        Some(Reply::Integer(-1)) => Some(format!("{key} {what}, and never expires")),
        Some(Reply::Integer(0..=VERDICT_LIFETIME)) if may_stay => None,
        Some(Reply::Integer(ttl @ 0..)) => Some(format!("{key} {what}, and expires in {ttl} ms")),
        // The key has expired meanwhile.
        _ => None,
    }
}

/// The ID of the process that created an owner token: `cl2:<host>.<process>.<manager>:<random>`, or
/// `foreign:<process>:<random>`.
fn process_of(token: &str) -> Option<u32> {
    let (holder, _) = token.rsplit_once(':')?;
    let number = match holder.strip_prefix("foreign:") {
        Some(number) => number,
        None => holder.rsplit('.').nth(1)?,
    };
    number.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::{Reply, left_of_fleet, process_of};

    #[test]
    fn only_a_finished_group_that_expires_in_time_may_stay() {
        let is_left = |record: &str, done, ttl| {
            let mut control =
                |parts: &[&str]| Some(Reply::Integer(if parts[0] == "PTTL" { ttl } else { done }));
            left_of_fleet(&mut control, &format!("hot:{{hot:0}}:{record}:result")).is_some()
        };

        let group = "cl2:some.host.123.00ab:77.group";
        assert!(!is_left(group, 1, 20_000));
        assert!(!is_left(group, 0, -2), "it has expired");
        assert!(is_left(group, 1, 20_001));
        assert!(is_left(group, 1, -1));
        assert!(is_left(group, 0, 100));
        assert!(is_left("lab.open", 0, 100));
    }

    #[test]
    fn tokens_name_their_processes() {
        assert_eq!(process_of("cl2:some.host.123.00ab:77"), Some(123));
        assert_eq!(process_of("foreign:45:0011"), Some(45));
        assert_eq!(process_of("other"), None);
    }
}
