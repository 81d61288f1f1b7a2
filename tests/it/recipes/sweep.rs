//! Fails each request of a scenario in turn, in each way.
//!
//! A scenario has two processes, each behind its own proxy. A run without a fault counts the
//! requests of both, including their handshakes. Each further run fails one of them.

use std::{
    sync::{
        Arc, Mutex, OnceLock, Weak,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use anyhow::Result;
use cache_lock::LockManager;
use test_support::{Direction, Fault, Proxy, RedisServer, Verdict, simulation::ROUND_TRIP};
use tokio::time::{sleep, timeout};

use crate::common::simulated::{ms, simulate_for};

/// Longer than an attempt.
const DELAY: Duration = ms(1500);
const OUTAGE: Duration = ms(2000);
const LONGEST_RUN: Duration = Duration::from_mins(5);

#[derive(Clone, Copy, Debug)]
enum Way {
    /// The server replies with an error.
    Refused,
    /// The connection closes, and the request is not executed.
    Reset,
    LateRequest,
    LateReply,
    /// The request is executed, and its connection dies silently.
    NoReply,
    /// The server closes all connections of both processes, from this request on.
    Outage,
    /// Like `Outage`, but this request is still executed.
    OutageAfterExecution,
    /// The server is silent, and then executes everything.
    Stall,
}

impl Way {
    const ALL: [Self; 8] = [
        Self::Refused,
        Self::Reset,
        Self::LateRequest,
        Self::LateReply,
        Self::NoReply,
        Self::Outage,
        Self::OutageAfterExecution,
        Self::Stall,
    ];
}

/// Runs the scenario once for each of its requests and each way of failing. It returns an error if
/// its promise is broken.
pub(super) fn fail_each_request(scenario: impl AsyncFn(&Fleet) -> Result<()>) {
    let sweep = async {
        let server = RedisServer::start();

        // The server learns the scripts, so that the requests are the same in all further runs.
        scenario(&Fleet::start(&server, None)).await.expect("the promise holds without a fault");

        let control = Fleet::start(&server, None);
        scenario(&control).await.expect("the promise holds without a fault");
        let requests = control.injector.seen.load(SeqCst);
        drop(control);

        let mut failures = Vec::new();
        for way in Way::ALL {
            for position in 0..requests {
                let fleet = Fleet::start(&server, Some((position, way)));
                let result = timeout(LONGEST_RUN, scenario(&fleet)).await;

                // Jitter may save a run its last retries.
                let Some(request) = fleet.injector.failed.get() else { continue };
                match result {
                    Ok(Ok(())) => {}
                    Ok(Err(error)) => failures.push(format!("{way:?}, {request}: {error}")),
                    Err(_) => failures.push(format!("{way:?}, {request}: it hangs")),
                }
            }
        }

        assert!(requests > 0);
        assert!(failures.is_empty(), "{}", failures.join("\n"));
    };

    simulate_for(Duration::from_hours(720), Box::pin(sweep));
}

/// Two processes on an empty server.
pub(super) struct Fleet {
    pub(super) processes: [LockManager; 2],
    injector: Arc<Injector>,
}

impl Fleet {
    fn start(server: &RedisServer, fault: Option<(usize, Way)>) -> Self {
        server.cli(&["FLUSHALL"]);

        let injector = Arc::new_cyclic(|injector| Injector {
            proxies: [0, 1].map(|process| proxy(server, Weak::clone(injector), process)),
            fault,
            seen: AtomicUsize::new(0),
            failed: OnceLock::new(),
            exited: Mutex::default(),
        });
        let processes = injector.proxies.each_ref().map(|proxy| {
            let url = server.url_through(proxy.port());
            LockManager::builder().connect_lazy(&url).expect("the URL is valid")
        });

        Self { processes, injector }
    }

    /// Ends a process: its connections close, and none of its requests arrives any more.
    pub(super) fn exit(&self, process: usize) {
        self.injector.exited.lock().expect("no panic").push(process);
        self.injector.proxies[process].refuse();
    }
}

fn proxy(server: &RedisServer, injector: Weak<Injector>, process: usize) -> Proxy {
    Proxy::with_rule(server.port(), move |command, _| match injector.upgrade() {
        Some(injector) if is_request(command) => injector.on_request(process, command),
        _ => Verdict::Pass,
    })
}

/// An empty command is a new connection, and `CLIENT SETINFO` is sent in one write with `HELLO`.
fn is_request(command: &[String]) -> bool {
    command.first().is_some_and(|name| name != "CLIENT")
}

struct Injector {
    proxies: [Proxy; 2],
    /// The position of the request to fail.
    fault: Option<(usize, Way)>,
    seen: AtomicUsize,
    /// Describes the request that has failed.
    failed: OnceLock<String>,
    exited: Mutex<Vec<usize>>,
}

impl Injector {
    fn on_request(self: Arc<Self>, process: usize, command: &[String]) -> Verdict {
        let position = self.seen.fetch_add(1, SeqCst);
        let Some((_, way)) = self.fault.filter(|(failing, _)| *failing == position) else {
            return Verdict::Pass;
        };

        let words = command[..command.len().min(5)].join(" ");
        let request = format!("request {position}, of process {process} ({words:.100})");
        self.failed.set(request).expect("one request fails");

        let proxy = &self.proxies[process];
        match way {
            Way::Refused => {
                return Verdict::Refuse("LOADING Redis is loading the dataset in memory");
            }
            Way::Reset => return Verdict::Close(""),
            Way::LateRequest => proxy.set(Direction::Requests, Fault::Hold),
            Way::LateReply => proxy.set(Direction::Replies, Fault::Hold),
            Way::NoReply | Way::OutageAfterExecution => {
                proxy.set(Direction::Replies, Fault::Swallow);
            }
            Way::Outage => self.refuse_all(),
            Way::Stall => {
                for proxy in &self.proxies {
                    proxy.set_both(Fault::Hold);
                }
            }
        }

        tokio::spawn(Self::end_fault(Arc::downgrade(&self), way));
        Verdict::Pass
    }

    /// The reference is weak, so that the proxies close when their run ends.
    async fn end_fault(injector: Weak<Self>, way: Way) -> Option<()> {
        let execution = ROUND_TRIP + ms(1);

        match way {
            Way::Refused | Way::Reset => {}
            Way::LateRequest | Way::LateReply => sleep(DELAY).await,
            Way::NoReply => sleep(execution).await,
            Way::Outage | Way::Stall => sleep(OUTAGE).await,
            Way::OutageAfterExecution => {
                sleep(execution).await;
                injector.upgrade()?.refuse_all();
                sleep(OUTAGE).await;
            }
        }

        injector.upgrade()?.pass_all();
        Some(())
    }

    fn refuse_all(&self) {
        for proxy in &self.proxies {
            proxy.refuse();
        }
    }

    fn pass_all(&self) {
        let exited = self.exited.lock().expect("no panic");

        for (process, proxy) in self.proxies.iter().enumerate() {
            if !exited.contains(&process) {
                proxy.pass();
            }
        }
    }
}
