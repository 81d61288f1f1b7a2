//! The calls for the values of single flights.

use std::time::Duration;

use super::{Call, InFailover, milliseconds};
use crate::{
    redis::wire::script::{self, LuaScript},
    store::values::{Read, ValueName},
    types::{namespace::StoredKey, owner::OwnerToken},
};

impl Call {
    pub(crate) fn record(
        name: &ValueName,
        token: &OwnerToken,
        text: &str,
        lifetime: Duration,
    ) -> Self {
        let mut call = Self::beside_lock(&script::RECORD, name);
        call.arg(token.as_str()).arg(milliseconds(lifetime)).arg(text);
        Self { in_failover: InFailover::Unconfirmed, ..call.of_value(text.len()) }
    }

    /// Reads a value of up to `largest` bytes, or else its size.
    pub(crate) fn recorded(name: &ValueName, largest: usize, read: Read<'_>) -> Self {
        let mut call;
        if let Read::Locked(token) = read {
            call = Self::beside_lock(&script::RECORDED, name);
            call.arg(largest).arg(token.as_str());
        } else {
            // While a slot migrates, its node refuses a script that also names a missing key.
            call = Self::new(&script::RECORDED, 1);
            call.arg(name.in_redis()).arg(largest);
        }
        call.of_value(largest)
    }

    /// Reads a value of any size without a script. It counts as `size` bytes in flight.
    pub(crate) fn get_value(name: &ValueName, size: usize) -> Self {
        Self::on_value("GET", name).of_value(size)
    }

    /// Like [`recorded`](Self::recorded), but without a script. A larger value is cut off one byte
    /// after `largest`, and a missing one is empty.
    pub(crate) fn start_of_value(name: &ValueName, largest: usize) -> Self {
        let command = redis::cmd("GETRANGE").arg(name.in_redis()).arg(0).arg(largest).take();
        Self { first_key: Some(1), ..Self::plain(command) }.of_value(largest)
    }

    pub(crate) fn remaining_of_value(name: &ValueName) -> Self {
        Self::on_value("PTTL", name).of_value(0)
    }

    pub(crate) fn invalidate(name: &ValueName) -> Self {
        Self {
            in_failover: InFailover::Unconfirmed,
            ..Self::beside_lock(&script::INVALIDATE, name)
        }
    }

    pub(crate) fn announce(key: &StoredKey) -> Self {
        let mut call = Self::new(&script::ANNOUNCE, 2);
        call.arg(key.as_str()).record_names([key.waiting_key()]);
        call.lists = 1;
        call
    }

    /// Begins a call whose keys are the value, its lock, and the note of an invalidation.
    fn beside_lock(script: &'static LuaScript, name: &ValueName) -> Self {
        let note = name.key.result_key_with(format_args!("v{}.void", name.version));

        let mut call = Self::new(script, 3);
        call.arg(name.in_redis()).arg(name.key.as_str()).arg(note);
        call
    }

    fn on_value(command: &str, name: &ValueName) -> Self {
        let command = redis::cmd(command).arg(name.in_redis()).take();
        Self { first_key: Some(1), ..Self::plain(command) }
    }

    fn of_value(self, size: usize) -> Self {
        Self { bulk_bytes: size.max(1), ..self }
    }
}
