//! The name of a manager, and the randomness that makes its tokens unique.

use std::{hash::BuildHasher, process, time::Duration};

use crate::{
    types::label::{self, Label},
    util::{
        clock,
        seams::{self, RandomState},
    },
};

#[derive(Debug)]
pub(super) struct Identity {
    /// The host, the process ID, a random number that separates managers with the same host and
    /// process ID, and the label. Operators read it in records.
    pub(super) manager: String,
    random: RandomState,
    /// Randomness from the kernel. The hasher's keys are not enough: a thread draws them once, and
    /// a forked copy of that thread reuses them.
    seed: u128,
}

impl Identity {
    pub(super) fn draw(label: Option<&Label>) -> Self {
        let seed = random().unwrap_or_else(seed_of_a_thread);
        let mut identity = Self { manager: String::new(), random: RandomState::default(), seed };

        // No token has this serial number.
        let nonce = identity.fresh(&Entropy::new(), u64::MAX);
        identity.manager = format!("{}.{nonce:016x}", process_name());
        if let Some(label) = label {
            label::append(&mut identity.manager, label);
        }

        identity
    }

    /// An unguessable number. `serial` differs for each call.
    pub(super) fn fresh(&self, entropy: &Entropy, serial: u64) -> u64 {
        // One array, so one call of the hasher: each call costs as much as 16 bytes.
        self.random.hash_one([
            self.seed,
            entropy.random,
            entropy.time.as_nanos(),
            u128::from(serial),
        ])
    }
}

/// What differs between two clones of a virtual machine: the kernel's randomness, and the wall
/// clock's nanoseconds in case the kernel has not noticed the cloning.
pub(super) struct Entropy {
    random: u128,
    /// Since the Unix epoch.
    pub(super) time: Duration,
}

impl Entropy {
    pub(super) fn new() -> Self {
        // If the kernel has no randomness, the seed and the clock remain.
        let random = random().unwrap_or_default();
        let time = clock::since_epoch();
        Self { random, time }
    }
}

fn random() -> Option<u128> {
    seams::random().or_else(kernel_random)
}

/// Randomness from the kernel, if it is available.
#[cfg(target_os = "linux")]
fn kernel_random() -> Option<u128> {
    use rustix::rand::{GetRandomFlags, getrandom};

    let mut random = [0; 16];
    // It fails where the system call is forbidden.
    let len = getrandom(&mut random, GetRandomFlags::empty()).ok()?;
    (len == random.len()).then(|| u128::from_ne_bytes(random))
}

#[cfg(not(target_os = "linux"))]
fn kernel_random() -> Option<u128> {
    None
}

/// A seed from a new thread, whose hasher has fresh keys even in a forked process.
fn seed_of_a_thread() -> u128 {
    let draw = || {
        let random = RandomState::default();
        u128::from(random.hash_one(0)) << 64 | u128::from(random.hash_one(1))
    };

    match std::thread::Builder::new().spawn(draw) {
        Ok(thread) => thread.join().unwrap_or_else(|_| draw()),
        Err(_) => draw(),
    }
}

fn process_name() -> String {
    seams::process_name().unwrap_or_else(|| format!("{}.{}", host(), process::id()))
}

/// The host's name, without characters that separate the parts of a token.
fn host() -> String {
    let name = host_name();
    let readable = |c: char| if c.is_ascii_alphanumeric() || c == '-' { c } else { '-' };
    let name: String = name.chars().take(40).map(readable).collect();
    if name.is_empty() { "host".to_owned() } else { name }
}

#[cfg(unix)]
fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

#[cfg(not(unix))]
fn host_name() -> String {
    std::env::var("HOSTNAME").or_else(|_| std::env::var("COMPUTERNAME")).unwrap_or_default()
}
