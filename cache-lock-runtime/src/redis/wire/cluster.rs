//! Slots, redirects and the slot map of Redis Cluster.

use std::{collections::BTreeSet, ops::RangeInclusive};

use redis::{RedisError, Value};

use crate::types::key::hashed_part;

pub(crate) const SLOTS: usize = 16384;

pub(crate) fn slot_of(key: &str) -> usize {
    usize::from(crc16::State::<crc16::XMODEM>::calculate(hashed_part(key).as_bytes())) % SLOTS
}

/// A node's address as the cluster announces it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Announced {
    /// `None` is the host of the node that replied.
    pub(crate) host: Option<String>,
    pub(crate) port: u16,
}

impl Announced {
    /// `None` if the node that replied does not know the address.
    fn new(host: &str, port: u16) -> Option<Self> {
        let host = host.trim_start_matches('[').trim_end_matches(']');
        if host == "?" || port == 0 {
            return None;
        }

        let host = (!host.is_empty()).then(|| host.to_owned());
        Some(Self { host, port })
    }
}

/// A refusal that says where or how a request may succeed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Redirect {
    /// Another node has the slot.
    Moved { slot: usize, to: Announced },
    /// The slot is migrating to that node, and none of the request's keys is here.
    Ask { to: Announced },
    /// The slot is migrating, and only some of the request's keys are here.
    TryAgain,
    /// The node serves no request, or has no address for the slot.
    Down,
}

impl Redirect {
    pub(crate) fn of(error: &RedisError) -> Option<Self> {
        let target = || {
            let (slot, address) = error.detail()?.split_once(' ')?;
            // An IPv6 address has colons of its own.
            let (host, port) = address.rsplit_once(':')?;

            let slot = slot.parse().ok().filter(|slot| *slot < SLOTS)?;
            let to = Announced::new(host, port.parse().ok()?)?;
            Some((slot, to))
        };

        match error.code()? {
            "MOVED" => Some(target().map_or(Self::Down, |(slot, to)| Self::Moved { slot, to })),
            "ASK" => Some(target().map_or(Self::Down, |(_, to)| Self::Ask { to })),
            "TRYAGAIN" => Some(Self::TryAgain),
            "CLUSTERDOWN" => Some(Self::Down),
            _ => error.detail().is_some_and(is_down_in_script).then_some(Self::Down),
        }
    }
}

/// With `cluster-allow-reads-when-down`, a node starts a script and refuses its writes, without the
/// code `CLUSTERDOWN`.
pub(crate) fn is_down_in_script(detail: &str) -> bool {
    detail.contains("while the cluster is down")
}

/// The reply to `CLUSTER SLOTS`.
pub(crate) struct Slots {
    /// Without the ranges whose primary has no known address.
    pub(crate) ranges: Vec<SlotRange>,
    /// Such a range was left out.
    pub(crate) is_partial: bool,
    /// Of all primaries and replicas.
    pub(crate) node_ids: BTreeSet<Vec<u8>>,
}

/// An entry of the reply to `CLUSTER SLOTS`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct SlotRange {
    pub(crate) slots: RangeInclusive<usize>,
    pub(crate) primary: Announced,
    pub(crate) primary_id: Vec<u8>,
    pub(crate) replicas: Vec<Announced>,
}

pub(crate) fn read_slots(reply: &Value) -> Option<Slots> {
    let ranges = reply.as_sequence()?;
    let nodes = ranges.iter().filter_map(Value::as_sequence).flatten();
    let node_ids = nodes.filter_map(read_id).collect();

    let known: Vec<_> = ranges.iter().filter_map(read_range).collect();
    Some(Slots { is_partial: known.len() < ranges.len(), ranges: known, node_ids })
}

fn read_id(node: &Value) -> Option<Vec<u8>> {
    match node.as_sequence()?.get(2)? {
        Value::BulkString(id) => Some(id.clone()),
        _ => None,
    }
}

fn read_range(range: &Value) -> Option<SlotRange> {
    let [Value::Int(first), Value::Int(last), primary, replicas @ ..] = range.as_sequence()? else {
        return None;
    };

    let first = usize::try_from(*first).ok()?;
    let last = usize::try_from(*last).ok()?;
    if first > last || last >= SLOTS {
        return None;
    }

    Some(SlotRange {
        slots: first..=last,
        primary: read_node(primary)?,
        primary_id: read_id(primary).unwrap_or_default(),
        replicas: replicas.iter().filter_map(read_node).collect(),
    })
}

fn read_node(node: &Value) -> Option<Announced> {
    let [host, Value::Int(port), ..] = node.as_sequence()? else { return None };
    let host = match host {
        Value::BulkString(host) => str::from_utf8(host).ok()?,
        Value::Nil => "",
        _ => return None,
    };

    Announced::new(host, u16::try_from(*port).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(reply: &str) -> Value {
        redis::parse_redis_value(format!("{}\r\n", reply.replace('|', "\r\n")).as_bytes())
            .expect("a value")
    }

    fn at(host: Option<&str>, port: u16) -> Announced {
        Announced { host: host.map(str::to_owned), port }
    }

    #[test]
    fn each_form_of_a_redirect_is_read() {
        for (reply, expected) in [
            ("-MOVED 7 a.org:1", Redirect::Moved { slot: 7, to: at(Some("a.org"), 1) }),
            ("-MOVED 7 ::1:2", Redirect::Moved { slot: 7, to: at(Some("::1"), 2) }),
            ("-ASK 7 :3", Redirect::Ask { to: at(None, 3) }),
            ("-MOVED 7 ?:4", Redirect::Down),
            ("-MOVED 16384 a.org:1", Redirect::Down),
        ] {
            let error = parsed(reply).extract_error().expect_err("an error");
            assert_eq!(Redirect::of(&error), Some(expected), "{reply}");
        }
    }

    #[test]
    fn range_without_a_known_primary_is_left_out() {
        let reply = parsed(
            "*3|*4|:0|:9|*3|$-1|:1|$1|a|*2|$1|?|:2|*3|:10|:19|*2|$1|?|:3|*3|:20|:16384|*2|$0||:4",
        );
        let range = SlotRange {
            slots: 0..=9,
            primary: at(None, 1),
            primary_id: b"a".to_vec(),
            replicas: Vec::new(),
        };
        assert_eq!(read_slots(&reply).map(|slots| slots.ranges), Some(vec![range]));
    }
}
