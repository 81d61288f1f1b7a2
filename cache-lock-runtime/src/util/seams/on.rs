//! The seams with the feature `test-util`: each thread may have replacements.

use std::{
    cell::RefCell,
    hash::{self, BuildHasher, DefaultHasher, Hasher as _},
    io, mem,
    rc::{Rc, Weak},
    sync::Arc,
    time::Duration,
};

use tokio::{io::DuplexStream, runtime::Handle, task::JoinHandle, time::Instant};

use crate::util::mutex::Mutex;

const CREATED_BEFORE: &str = "this thread uses tokio's clock, but the lock manager does not; create \
                              the manager after `use_tokio_clock()`, on the same thread";
const USED_ELSEWHERE: &str = "the lock manager follows tokio's clock; use it only on the thread and \
                              runtime that called `use_tokio_clock()`, and keep that call's guard \
                              until the test ends";
const BLOCKING: &str = "a blocking call cannot wait on tokio's clock; use the async call, or test \
                        without `use_tokio_clock()`";
#[cfg(feature = "redis")]
const REAL_SERVER: &str = "leases on a real server would expire while tokio's clock is paused; use \
                           `LockManager::in_memory()`, or test without `use_tokio_clock()`";

/// Opens a connection to a port of a simulated network.
pub(crate) type Connect = fn(u16) -> io::Result<DuplexStream>;

thread_local! {
    static INSTALLED: RefCell<Weak<Host>> = const { RefCell::new(Weak::new()) };
}

#[derive(Debug)]
struct Replacements {
    runtime: Handle,
    installed_at: Instant,
    /// The lease clock at `installed_at`, in nanoseconds.
    origin: u64,
    /// Only a simulation has a network. It also replaces the wall clock and randomness.
    network: Option<Connect>,
}

/// The replacements that a thread had when it created a manager.
#[derive(Debug)]
pub(crate) struct Host(Option<Arc<Replacements>>);

/// Installs replacements on this thread. They last until every returned `Host` is dropped.
pub(crate) fn install(runtime: Handle, origin: u64, network: Option<Connect>) -> Rc<Host> {
    if let Some(installed) = INSTALLED.with_borrow(Weak::upgrade) {
        return installed;
    }

    let replacements = Replacements { runtime, installed_at: Instant::now(), origin, network };
    let host = Rc::new(Host(Some(Arc::new(replacements))));
    INSTALLED.set(Rc::downgrade(&host));
    host
}

fn replacements() -> Option<Arc<Replacements>> {
    // A guard may be dropped by the destructor of another thread-local value.
    let host = INSTALLED.try_with(|installed| installed.borrow().upgrade()).ok()??;
    host.0.clone()
}

fn network() -> Option<Connect> {
    replacements()?.network
}

/// The lease clock.
pub(crate) fn nanoseconds() -> Option<u64> {
    let replacements = replacements()?;

    // Outside of its runtime, tokio would read the real clock.
    let _entered = replacements.runtime.enter();
    let elapsed = replacements.installed_at.elapsed().as_nanos();
    Some(replacements.origin.saturating_add(elapsed.try_into().unwrap_or(u64::MAX)))
}

/// The wall clock.
pub(crate) fn since_epoch() -> Option<Duration> {
    network()?;
    nanoseconds().map(Duration::from_nanos)
}

/// Replaces the kernel's randomness. A simulation has seeded this thread's generator.
pub(crate) fn random() -> Option<u128> {
    network()?;
    Some(fastrand::u128(..))
}

/// Replaces the host and the process ID in owner tokens.
pub(crate) fn process_name() -> Option<String> {
    network()?;
    Some("simulated.1".to_owned())
}

#[cfg(feature = "redis")]
pub(crate) fn connect(port: u16) -> Option<io::Result<DuplexStream>> {
    let connect = network()?;
    Some(connect(port))
}

impl Host {
    pub(crate) fn current() -> Self {
        Self(replacements())
    }

    /// The runtime that replaces the driver's thread.
    pub(crate) fn runtime(&self) -> Option<&Handle> {
        self.0.as_ref().map(|replacements| &replacements.runtime)
    }

    /// Fails if the caller reads another clock than the manager, or does not run the manager's
    /// tasks.
    pub(crate) fn check_caller(&self) -> Result<(), &'static str> {
        let is_on = |own: &Handle| Handle::try_current().is_ok_and(|it| it.id() == own.id());

        match (&self.0, replacements()) {
            (None, None) => Ok(()),
            (None, Some(_)) => Err(CREATED_BEFORE),
            (Some(own), Some(callers)) if Arc::ptr_eq(own, &callers) && is_on(&own.runtime) => {
                Ok(())
            }
            (Some(_), _) => Err(USED_ELSEWHERE),
        }
    }

    pub(crate) fn check_blocking(&self) -> Result<(), &'static str> {
        if self.0.is_some() { Err(BLOCKING) } else { Ok(()) }
    }

    #[cfg(feature = "redis")]
    pub(crate) fn check_server(&self) -> Result<(), &'static str> {
        match &self.0 {
            Some(replacements) if replacements.network.is_none() => Err(REAL_SERVER),
            _ => Ok(()),
        }
    }
}

/// The tasks of a driver on a test's runtime, which does not end with the driver.
#[derive(Debug)]
pub(crate) struct HostedTasks(Mutex<Hosting>);

#[derive(Debug)]
enum Hosting {
    OwnThread,
    Running(Vec<JoinHandle<()>>),
    Ended,
}

impl HostedTasks {
    pub(crate) fn new() -> Self {
        let hosting = match replacements() {
            Some(_) => Hosting::Running(Vec::new()),
            None => Hosting::OwnThread,
        };
        Self(Mutex::new(hosting))
    }

    pub(crate) fn add(&self, task: JoinHandle<()>) {
        match &mut *self.0.lock() {
            Hosting::OwnThread => {}
            Hosting::Running(tasks) => {
                // A handle keeps its task's memory, which a test of leaks would count.
                if tasks.len() < 64 || tasks.len() == tasks.capacity() {
                    tasks.retain(|task| !task.is_finished());
                    tasks.reserve(tasks.len());
                }
                tasks.push(task);
            }
            Hosting::Ended => task.abort(),
        }
    }

    pub(crate) fn abort(&self) {
        let hosting = mem::replace(&mut *self.0.lock(), Hosting::Ended);
        let Hosting::Running(tasks) = hosting else { return };

        for task in tasks {
            task.abort();
        }
    }
}

/// Like std's `RandomState`, but a simulation chooses its keys.
#[derive(Clone, Debug)]
pub(crate) enum RandomState {
    Random(hash::RandomState),
    Seeded(u128),
}

impl Default for RandomState {
    fn default() -> Self {
        random().map_or_else(|| Self::Random(hash::RandomState::new()), Self::Seeded)
    }
}

impl BuildHasher for RandomState {
    type Hasher = DefaultHasher;

    fn build_hasher(&self) -> DefaultHasher {
        match self {
            Self::Random(state) => state.build_hasher(),
            Self::Seeded(seed) => {
                let mut hasher = DefaultHasher::new();
                hasher.write_u128(*seed);
                hasher
            }
        }
    }
}
