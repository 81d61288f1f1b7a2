//! Injects a fault.

use test_support::{Data, Direction, Fault as Traffic, Proxy, RedisServer};
use tokio::task::JoinSet;

use super::World;
use crate::plan::{Fault, FaultKind};
use crate::time::{Millis, Span, ms, now, sleep, sleep_until};
use crate::{history, trace};

/// How long a connection collects late requests before it closes.
const BEFORE_HANG_UP: Millis = 60;

impl World {
    pub(crate) async fn inject(&self, fault: &Fault) {
        sleep_until(fault.span.from).await;
        trace::event(format_args!("{fault:?}"));

        if fault.kind == FaultKind::Drain {
            return self.drain(fault).await;
        }

        let mut parts = Vec::new();
        for &server in &fault.servers {
            if fault.kind.is_of_server() {
                parts.push(Part::Server(&self.servers[server]));
            } else {
                let processes = fault.processes.iter().map(|&process| &self.processes[process]);
                parts.extend(processes.map(|process| Part::Path(&process.proxies[server])));
            }
        }

        for part in &parts {
            part.begin(fault);
        }
        if fault.kind.kills() {
            for &process in &fault.processes {
                self.processes[process].kill();
            }
            return;
        }

        let is_late = fault.kind == FaultKind::LateRequests;
        sleep(if is_late { BEFORE_HANG_UP } else { fault.span.length() }).await;

        trace::event(format_args!("{:?} ends", fault.kind));
        for part in &parts {
            part.end(fault.kind);
        }
    }

    async fn drain(&self, fault: &Fault) {
        let grace = fault.span;
        let mut drains = JoinSet::new();

        for &process in &fault.processes {
            let locks = self.processes[process].locks.clone();
            drains.spawn_local(async move {
                locks.drain(ms(grace.length())).await;
                history::record(|history| {
                    history.drains.push((process, Span::new(grace.from, now())))
                });
            });
        }
        drains.join_all().await;
    }
}

enum Part<'a> {
    Path(&'a Proxy),
    Server(&'a RedisServer),
}

impl Part<'_> {
    fn begin(&self, fault: &Fault) {
        match self {
            Self::Path(proxy) => match fault.kind {
                FaultKind::Stall => proxy.set_both(Traffic::Hold),
                FaultKind::Silence | FaultKind::PowerLoss => proxy.swallow(),
                FaultKind::LateReplies => proxy.set(Direction::Replies, Traffic::Hold),
                FaultKind::LostReplies => proxy.set(Direction::Replies, Traffic::Swallow),
                FaultKind::LateRequests => {
                    let delay = ms(fault.span.length() - BEFORE_HANG_UP);
                    proxy.set(Direction::Requests, Traffic::Delay(delay));
                }
                _ => proxy.refuse(),
            },
            Self::Server(server) => match fault.kind {
                FaultKind::ScriptFlush => drop(server.cli(&["SCRIPT", "FLUSH"])),
                FaultKind::Flush => drop(server.cli(&["FLUSHDB"])),
                FaultKind::Rollback => drop(server.cli(&["SAVE"])),
                // A server is frozen before its restart, so that its records can still be probed.
                _ => server.stop(),
            },
        }
    }

    fn end(&self, kind: FaultKind) {
        match self {
            Self::Path(proxy) => match kind {
                FaultKind::LateRequests => proxy.hang_up(),
                // A pipe has no keepalive that would end a connection which has lost bytes.
                FaultKind::Silence | FaultKind::LostReplies => {
                    proxy.cut();
                    proxy.pass();
                }
                _ => proxy.pass(),
            },
            Self::Server(server) => match kind {
                FaultKind::Restart => server.restart(Data::Keep),
                FaultKind::EmptyRestart => server.restart(Data::Lose),
                FaultKind::Rollback => {
                    server.kill();
                    server.restart(Data::Keep);
                }
                _ => server.cont(),
            },
        }
    }
}
