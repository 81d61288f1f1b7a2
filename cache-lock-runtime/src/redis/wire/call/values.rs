//! The calls for the values of single flights.

use std::time::Duration;

use super::{Call, milliseconds};
use crate::{
    redis::wire::script,
    store::values::ValueName,
    types::{key::LockKey, owner::OwnerToken},
};

impl Call {
    pub(crate) fn record(
        name: &ValueName,
        token: &OwnerToken,
        text: &str,
        lifetime: Duration,
    ) -> Self {
        let mut call = Self::new(&script::RECORD, 2);
        call.arg(name.key.as_str()).arg(name.in_redis());
        call.arg(token.as_str()).arg(milliseconds(lifetime)).arg(text);
        call.of_value(text.len())
    }

    /// Reads a value of up to `largest` bytes, or else its size. Most values are smaller, so the
    /// call counts as a quarter of that in flight.
    pub(crate) fn recorded(name: &ValueName, largest: usize) -> Self {
        let mut call = Self::new(&script::RECORDED, 1);
        call.arg(name.in_redis()).arg(largest);
        call.of_value(largest / 4)
    }

    /// Reads a value of any size without a script. It counts as `size` bytes in flight.
    pub(crate) fn get_value(name: &ValueName, size: usize) -> Self {
        Self::on_value("GET", name).of_value(size)
    }

    /// Like [`recorded`](Self::recorded), but without a script. A larger value is cut off one byte
    /// after `largest`, and a missing one is empty.
    pub(crate) fn start_of_value(name: &ValueName, largest: usize) -> Self {
        let command = redis::cmd("GETRANGE").arg(name.in_redis()).arg(0).arg(largest).take();
        Self { first_key: Some(1), ..Self::plain(command) }.of_value(largest / 4)
    }

    pub(crate) fn remaining_of_value(name: &ValueName) -> Self {
        Self::on_value("PTTL", name).of_value(0)
    }

    pub(crate) fn delete_value(name: &ValueName) -> Self {
        Self::on_value("DEL", name)
    }

    pub(crate) fn announce(key: &LockKey) -> Self {
        let mut call = Self::new(&script::ANNOUNCE, 2);
        call.arg(key.as_str()).record_names([key.waiting_key()]);
        call.lists = 1;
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
