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

/// Runs a command on the server. Returns `None` if there is no reply.
pub(super) type Control<'a> = dyn FnMut(&[&str]) -> Option<Reply> + 'a;

/// The records that idle managers have left although they had time to remove them. `promoted` is when a replica was last promoted.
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
    let keys = keys.iter().map(Reply::to_string);
    // Fences stay for a day, and single-flight results until they expire.
    let keys = keys.filter(|key| !key.ends_with(":fence") && !key.ends_with(":result"));
    let mut left = Vec::new();
    for key in keys.collect::<Vec<_>>() {
        let tokens = if key.ends_with(":waiting") {
            control(&["ZRANGE", &key, "0", "-1"])
        } else {
            control(&["GET", &key])
        };
        let tokens = match tokens {
            Some(Reply::Array(tokens)) => tokens,
            // The key has been removed meanwhile.
            Some(Reply::Nil) | None => continue,
            Some(token) => vec![token],
        };
        let ttl = match control(&["PTTL", &key]) {
            Some(Reply::Integer(ttl)) => ttl,
            _ => 0,
        };
        // The promoted replica may have missed the release. The record then stays until its lease expires.
        let granted =
            clock::now().saturating_sub(millis(LONG_LEASE.saturating_sub(ttl.unsigned_abs())));
        let jump = millis(FURTHEST_JUMP.unsigned_abs() + 1_000);
        if key.contains(Group::Long.name()) && granted <= promoted + jump {
            continue;
        }
        for token in tokens.iter().map(Reply::to_string) {
            if !process_of(&token).is_some_and(|process| dead.contains(&process)) {
                left.push(format!("{key} still contains {token}, and expires in {ttl} ms"));
            }
        }
    }
    left
}

/// The ID of the process that created an owner token: `cl2:<host>.<process>.<manager>:<random>`, or `foreign:<process>:<random>`.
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
    use super::process_of;

    #[test]
    fn tokens_name_their_processes() {
        assert_eq!(process_of("cl2:some.host.123.00ab:77"), Some(123));
        assert_eq!(process_of("foreign:45:0011"), Some(45));
        assert_eq!(process_of("other"), None);
    }
}
