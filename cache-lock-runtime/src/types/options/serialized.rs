//! Writes options in the form that [`configured`](super::configured) reads.

use std::time::Duration;

use serde::{Serialize, Serializer, ser::SerializeStruct as _};

use super::{LockOptions, OnLost};

#[derive(Serialize)]
#[serde(untagged)]
enum Value {
    Time(String),
    Flag(bool),
    Word(Word),
}

/// In the order of `configured::WORDS`.
#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
enum Word {
    Cancel,
    Finish,
}

fn time(duration: Duration) -> Value {
    Value::Time(humantime::format_duration(duration).to_string())
}

fn word(on_lost: OnLost) -> Value {
    Value::Word(match on_lost {
        OnLost::Cancel => Word::Cancel,
        OnLost::Finish => Word::Finish,
    })
}

impl Serialize for LockOptions {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = vec![
            ("timeout", self.timeout.map(time)),
            ("expire", self.expire.map(time)),
            ("renew", self.renew.map(Value::Flag)),
            ("max_hold", self.max_hold.map(time)),
            ("on_lost", self.on_lost.map(word)),
            ("background_release", self.background_release.map(Value::Flag)),
            ("retain", self.retain.map(time)),
            ("hold_at_least", self.hold_at_least.map(time)),
            ("release", None),
            ("reentrant", self.reentrant.map(Value::Flag)),
            ("fair", self.fair.map(Value::Flag)),
        ];

        // A binary format may know a field only by its position in `Configured`.
        if serializer.is_human_readable() {
            fields.retain(|(_, value)| value.is_some());
        }

        let mut written = serializer.serialize_struct("Configured", fields.len())?;
        for (name, value) in &fields {
            written.serialize_field(name, value)?;
        }
        written.end()
    }
}
