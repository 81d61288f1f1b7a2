//! Serialized `LockOptions`, in text and in a binary format.

use std::time::Duration;

use cache_lock::{LockOptions, OnLost};

use super::Outcome;
use crate::common::simulated::ms;

const FEW: LockOptions = LockOptions::new().timeout(ms(5000)).on_lost(OnLost::Finish).fair(true);
const LIMITED: LockOptions = LockOptions::new().timeout(ms(5000)).max_waiters(300);
const UNLIMITED: LockOptions = LIMITED.max_waiters(usize::MAX);
const ALL: LockOptions = LockOptions::new()
    .timeout(ms(5000))
    .expire(ms(90_000))
    .renew(false)
    .max_hold(ms(3_600_000))
    .on_lost(OnLost::Cancel)
    .background_release(true)
    .retain(ms(50))
    .hold_at_least(ms(2000))
    .reentrant(true)
    .fair(false)
    .max_waiters(usize::MAX);

#[test]
fn text_opens_and_is_written_unchanged() -> Outcome {
    let all = concat!(
        r#"{"timeout":"5s","expire":"1m 30s","renew":false,"max_hold":"1h","on_lost":"cancel","#,
        r#""background_release":true,"retain":"50ms","hold_at_least":"2s","reentrant":true,"#,
        r#""fair":false,"max_waiters":"unlimited"}"#,
    );

    for (stored, options) in [
        (r#"{"timeout":"5s","on_lost":"finish","fair":true}"#, FEW),
        (r#"{"timeout":"5s","max_waiters":300}"#, LIMITED),
        (r#"{"timeout":"5s","max_waiters":"unlimited"}"#, UNLIMITED),
        (all, ALL),
    ] {
        assert_eq!(serde_json::from_str::<LockOptions>(stored)?, options);
        assert_eq!(serde_json::to_string(&options)?, stored);
    }
    Ok(())
}

#[test]
fn text_with_the_other_names_opens() -> Outcome {
    for release in [r#""release": "background""#, r#""background-release": true"#] {
        let stored = format!(
            r#"{{ "timeout": "5s", "expire": "90s", "renew": false, "max-hold": "1h",
                "on-lost": "cancel", {release}, "retain": "50ms", "hold-at-least": "2s",
                "reentrant": true, "fair": false, "max-waiters": "unlimited" }}"#
        );

        assert_eq!(serde_json::from_str::<LockOptions>(&stored)?, ALL);
    }
    Ok(())
}

/// The values around the options show that exactly their own bytes are read.
#[test]
fn bytes_open_between_other_values_and_are_written_unchanged() {
    let few = [7, 1, 2, b'5', b's', 0, 0, 0, 1, 1, 0, 0, 0, 0, 0, 1, 1, 1];
    let limited = [7, 1, 2, b'5', b's', 0, 0, 0, 0, 0, 0, 0, 1, 4, 3, b'3', b'0', b'0', 0, 0, 1];
    let all = b"\x07\
        \x01\x025s\
        \x01\x061m 30s\
        \x01\x00\
        \x01\x021h\
        \x01\x00\
        \x01\x01\
        \x01\x0450ms\
        \x01\x022s\
        \x01\x04\x09unlimited\
        \x01\x01\
        \x01\x00\
        \x01";

    for (stored, options) in [(&few[..], FEW), (&limited, LIMITED), (all, ALL)] {
        let job = (7_u8, options, 1_u8);

        assert_eq!(postcard::from_bytes(stored), Ok(job));
        assert_eq!(postcard::from_bytes(&stored[1..stored.len() - 1]), Ok(options));
        assert_eq!(postcard::to_slice(&job, &mut [0; 64]).as_deref(), Ok(stored));
    }
}

#[test]
fn extreme_options_are_read_back_equal() {
    let few = LockOptions::new().timeout(ms(90_000)).on_lost(OnLost::Finish);
    let text = toml::to_string(&few).expect("it has a text form");
    assert_eq!(text, "timeout = \"1m 30s\"\non_lost = \"finish\"\n");

    let extreme = ALL
        .timeout(Duration::MAX)
        .expire(Duration::new(1, 1001))
        .retain(Duration::ZERO)
        .max_hold(Duration::from_hours(960))
        .hold_at_least(ms(1));

    for options in [LockOptions::new(), few, extreme, extreme.max_waiters(300)] {
        let text = toml::to_string(&options).expect("it has a text form");
        assert_eq!(toml::from_str(&text), Ok(options));

        let mut buffer = [0; 256];
        let bytes = postcard::to_slice(&(options, 1_u8), &mut buffer).expect("it fits");
        assert_eq!(postcard::from_bytes(bytes), Ok((options, 1_u8)));
    }
}
