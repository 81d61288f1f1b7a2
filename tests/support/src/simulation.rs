//! Real servers on tokio's paused clock, behind a network in memory.
//!
//! While a thread has a [`Network`], each [`RedisServer`](crate::RedisServer) and
//! [`Proxy`](crate::Proxy) that it starts joins that network. A connection is then a pipe, and a
//! server reads the simulated clock. The thread blocks while a server works, so simulated time
//! stands still, and the machine's load cannot change a result.

mod bridge;
mod clock;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::marker::PhantomData;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::io::DuplexStream;

pub(crate) use self::bridge::Bridge;
use self::clock::ServerClock;

/// The time from a request to its reply. A proxy adds only the latency that it was given.
pub const ROUND_TRIP: Duration = Duration::from_millis(2);

/// Whether this platform can give a server the simulated clock.
pub const IS_SUPPORTED: bool = cfg!(target_os = "linux");

/// How many bytes a pipe buffers.
const PIPE: usize = 1 << 20;

thread_local! {
    static STATE: RefCell<Option<State>> = const { RefCell::new(None) };
}

struct State {
    seed: u64,
    /// Created for the first server.
    clock: Option<Arc<ServerClock>>,
    listeners: BTreeMap<u16, Weak<dyn Listener>>,
    /// Proxies count their ports from 1. Servers keep their real ports, which are far higher.
    last_port: u16,
}

/// A server or a proxy.
pub(crate) trait Listener {
    fn accept(self: Arc<Self>, client: DuplexStream) -> io::Result<()>;
}

/// The current thread's simulation, which lasts until this value is dropped.
#[derive(Debug)]
#[must_use]
pub struct Network(PhantomData<*const ()>);

impl Network {
    /// Begins a simulation, which needs a current-thread runtime with a paused clock. The servers
    /// derive their random IDs from `seed`.
    ///
    /// # Panics
    /// When the thread has a simulation already.
    pub fn start(seed: u64) -> Self {
        assert!(!is_on(), "a thread runs one simulation at a time");

        STATE.set(Some(State { seed, clock: None, listeners: BTreeMap::new(), last_port: 0 }));
        Self(PhantomData)
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        STATE.set(None);
    }
}

/// Whether the current thread runs a simulation.
#[must_use]
pub fn is_on() -> bool {
    STATE.with_borrow(Option::is_some)
}

/// Connects to a server or proxy of the simulation.
///
/// # Errors
/// When nothing listens on the port.
pub fn connect(port: u16) -> io::Result<DuplexStream> {
    let listener = with_state(|state| state.listeners.get(&port)?.upgrade());
    let listener = listener.ok_or(io::ErrorKind::ConnectionRefused)?;

    let (client, accepted) = tokio::io::duplex(PIPE);
    listener.accept(accepted)?;
    Ok(client)
}

/// Makes the clocks of all servers jump forward.
pub fn move_server_clocks(forward: Duration) {
    server_clock().jump(forward);
}

/// Returns the listener's port, which is a new one if `port` is 0.
pub(crate) fn listen<L: Listener + 'static>(mut port: u16, listener: &Arc<L>) -> u16 {
    with_state(|state| {
        if port == 0 {
            state.last_port += 1;
            port = state.last_port;
        }

        state.listeners.insert(port, Arc::<L>::downgrade(listener));
        port
    })
}

fn server_clock() -> Arc<ServerClock> {
    with_state(|state| {
        let clock = state.clock.get_or_insert_with(|| Arc::new(ServerClock::new(state.seed)));
        Arc::clone(clock)
    })
}

fn with_state<T>(action: impl FnOnce(&mut State) -> T) -> T {
    STATE.with_borrow_mut(|state| action(state.as_mut().expect("this thread runs a simulation")))
}
