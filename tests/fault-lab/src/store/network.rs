//! The faults of the network between a process and a server.

use std::time::Duration;

use test_support::{Direction, Fault as ProxyFault, Proxy};

use crate::{schedule::Fault, wire::Setup};

/// The way from one process to a server.
pub(super) fn proxy(port: u16, setup: Setup) -> Proxy {
    match setup.round_trip {
        0 => Proxy::start(port),
        millis => Proxy::with_latency(port, Duration::from_millis(millis) / 2),
    }
}

/// The process that a fault of the network affects. `None` for any other fault.
pub(super) fn process(fault: Fault) -> Option<u16> {
    match fault {
        Fault::Cut { process }
        | Fault::Refuse { process }
        | Fault::Delay { process, .. }
        | Fault::Hold { process }
        | Fault::Mute { process }
        | Fault::LoseReplies { process } => Some(process),
        _ => None,
    }
}

pub(super) fn begin(proxy: &Proxy, fault: Fault) {
    match fault {
        Fault::Cut { .. } => proxy.cut(),
        Fault::Refuse { .. } => proxy.refuse(),
        Fault::Delay { requests, replies, .. } => {
            let delays = [(Direction::Requests, requests), (Direction::Replies, replies)];
            for (direction, time) in delays {
                let delay = ProxyFault::Delay(Duration::from_millis(time));
                proxy.set(direction, if time == 0 { ProxyFault::Pass } else { delay });
            }
        }
        Fault::Hold { .. } => proxy.set(Direction::Requests, ProxyFault::Hold),
        Fault::Mute { .. } => proxy.swallow(),
        Fault::LoseReplies { .. } => proxy.set(Direction::Replies, ProxyFault::Swallow),
        _ => {}
    }
}

pub(super) fn end(proxy: &Proxy, fault: Fault) {
    match fault {
        Fault::Cut { .. } => {}
        // Hang up, so that a release cannot follow the held request on the same connection.
        Fault::Hold { .. } => proxy.hang_up(),
        _ => proxy.pass(),
    }
}
