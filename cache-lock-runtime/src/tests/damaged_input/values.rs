//! Durations, tickets, records and pushes.

use std::{process, sync::Arc, time::Duration};

use fastrand::Rng;
use redis::Value;

use super::{damage, for_seeds, pick};
use crate::{
    api::ticket::LockTicket,
    private::records::Owner,
    protocol::messages::Push,
    redis::wire::reply::{read_acquired, read_push, read_record, read_unhandled},
    types::{duration::parse_duration, key::LockKey, owner::TokenSource, shares::Shares},
    util::clock::Instant,
};

const SEEDS: u64 = 3000;

fn key(random: &mut Rng) -> LockKey {
    let part = pick(random, &["7", "a b", "é", "{x}", "a:b", "%", "\n"]);
    LockKey::new(pick(random, &["room", "{eu}:seat"])).part(part).part(random.u64(..))
}

fn token(random: &mut Rng) -> String {
    let format = random.u8(0..3);
    let label = pick(random, &["", "~pod-7", "~a%20b"]);
    let end = pick(random, &["", "r", "q", "s4", "k"]);

    format!("cl{format}:app-7.4242.{:x}{label}:{:x}{end}", random.u64(..), random.u64(..))
}

fn bulk(text: &str) -> Value {
    Value::BulkString(text.into())
}

#[cfg(feature = "heavy")]
#[test]
fn durations() {
    for_seeds(SEEDS, |random| {
        let seconds = [0, random.u64(..100_000), random.u64(..), u64::MAX][random.usize(..4)];
        let nanos = [0, random.u32(..1_000_000_000), 999_999_999][random.usize(..3)];
        let duration = Duration::new(seconds, nanos);

        for text in
            [humantime::format_duration(duration).to_string(), format!("{seconds}s {nanos}ns")]
        {
            assert_eq!(parse_duration(&text), Ok(duration));
            damage(random, &text, |text| drop(parse_duration(text)));
        }
    });

    for text in ["18446744073709551615s 1000ms", "0.5s18446744073709551615.5s"] {
        assert!(parse_duration(text).is_err_and(|error| error.contains("too long")));
    }
}

/// Each of these adds up to exactly 2^64 seconds before or at its last term.
#[test]
fn second_beyond_the_longest_duration_is_an_error() {
    for (second, unit) in [("1000000000", "ns"), ("1000000", "µs"), ("1 000", "ms"), ("0", "s")] {
        for fraction in
            ["", ".", ".0", ".5", " .5", ". 5", ".5 ", ".5.5", ".0000000000000000000001"]
        {
            for rest in ["", " 1s", " x", " 1"] {
                let text = format!("{}s {second}{fraction}{unit}{rest}", u64::MAX);
                assert!(parse_duration(&text).is_err() || second == "0", "{text}");
            }
        }
    }
}

#[test]
fn position_of_an_unhandled_lock_is_checked() {
    for position in [i64::MIN, -1, 0, 3, i64::MAX] {
        assert_eq!(read_unhandled(&Value::Array(vec![Value::Int(position)]), 2), None);
    }
    assert_eq!(read_unhandled(&Value::Array(vec![Value::Int(2)]), 2), Some(vec![false, true]));
}

#[test]
fn tickets() {
    let tokens = Arc::new(TokenSource::new());

    for_seeds(SEEDS, |random| {
        let key = key(random);
        let record = tokens.next().kept(&key.as_str().into(), Instant::now());
        assert!(
            Owner::read(&record).is_some_and(|owner| owner.kept && owner.process == process::id())
        );

        let text = format!("{record} {key}");
        let ticket: LockTicket = text.parse().expect(&text);
        assert_eq!(ticket.key(), &key);
        assert_eq!(ticket.to_string(), text);

        damage(random, &text, |text| {
            if let Ok(ticket) = text.parse::<LockTicket>() {
                assert_eq!(ticket.to_string().parse().ok(), Some(ticket));
            }
        });
    });
}

#[cfg(feature = "heavy")]
#[test]
fn records() {
    let found =
        |record: &str, left| read_record(&Value::Array(vec![bulk(record), Value::Int(left)]), None);

    for_seeds(SEEDS, |random| {
        let [first, last, writer] = [(); 3].map(|()| token(random));
        let shared = format!("cl3:r,700,{writer} {first}=900 {last}=1000");

        let shares = Shares::read(&shared, Duration::from_millis(500)).expect(&shared);
        assert_eq!(shares.holders[0], (&*first, Duration::from_millis(400)));
        assert_eq!(shares.writer, Some(&*writer));

        for record in [shared, first, last + "+"] {
            assert_eq!(found(&record, 500).expect(&record).process.as_deref(), Some("app-7.4242"));

            let left = [i64::MIN, -1, 0, 500, i64::MAX][random.usize(..5)];
            damage(random, &record, |record| {
                let busy = vec![Value::Int(0), Value::Int(left), bulk(record), Value::Int(0)];

                // Any client may have written the record, and it still keeps callers out.
                assert!(read_acquired(&Value::Array(busy), Instant::now()).is_some());
                assert!(found(record, left).is_some());
                drop(Owner::read(record));
            });
        }
    });
}

#[test]
fn pushes() {
    let tokens = Arc::new(TokenSource::new());

    for_seeds(SEEDS, |random| {
        let own = tokens.next();
        let word = pick(random, &["grant", "demand", "yielded", "revoked", "done"]);
        let text = format!("{word} {own} {}", key(random));
        assert_eq!(read_push(&bulk(&text)).map(written), Some(text.clone()));
        assert_eq!(tokens.read(own.as_str()).as_ref(), Some(&own));

        damage(random, own.as_str(), |token| drop(tokens.read(token)));
        damage(random, &text, |text| {
            assert!(read_push(&bulk(text)).is_none_or(|push| written(push) == text));
        });
    });
}

fn written(push: Push) -> String {
    match push {
        Push::Grant { key, token } => format!("grant {token} {key}"),
        Push::Demand { key, token } => format!("demand {token} {key}"),
        Push::Yielded { key, token } => format!("yielded {token} {key}"),
        Push::Revoked { key, token } => format!("revoked {token} {key}"),
        Push::Done { key, group } => format!("done {group} {key}"),
        Push::Recorded { .. } => unreachable!("no damage spells its word"),
        Push::Missed => unreachable!("no script publishes it"),
    }
}
