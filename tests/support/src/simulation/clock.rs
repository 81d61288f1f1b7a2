//! The wall clock of a simulation's servers: a file that a preloaded library maps into each of them.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use tokio::time::Instant;

use crate::preload::Preload;
use crate::temp_dir::TempDir;

/// The time of the first server's start, in microseconds since the Unix epoch.
const EPOCH: u64 = 1_800_000_000_000_000;

static LIBRARY: Preload = Preload::new(include_str!("clock.c"));

#[derive(Debug)]
pub(super) struct ServerClock {
    dir: TempDir,
    file: File,
    began: Instant,
    /// The servers' time at `began`, in microseconds.
    origin: AtomicU64,
    /// The time in the file.
    shown: AtomicU64,
    seed: u64,
    /// How many servers have started, including restarts.
    starts: AtomicU64,
}

impl ServerClock {
    pub(super) fn new(seed: u64) -> Self {
        let dir = TempDir::new("clock");
        LIBRARY.write_to(&dir.join("clock.so")).expect("a simulation needs its clock");
        let file = File::create(dir.join("clock")).expect("the directory is writable");

        Self {
            dir,
            file,
            began: Instant::now(),
            origin: EPOCH.into(),
            shown: 0.into(),
            seed,
            starts: 0.into(),
        }
    }

    /// Makes a server read this clock, and a seed of its own in `dir`.
    pub(super) fn prepare(&self, server: &mut Command, dir: &Path) {
        self.update();

        let random = format!("{:032}{:032}", self.seed, self.starts.load(SeqCst));
        fs::write(dir.join("random"), random).expect("the directory is writable");

        server.env("LD_PRELOAD", self.dir.join("clock.so"));
        server.env("SIMULATED_CLOCK", self.dir.join("clock"));
        server.env("SIMULATED_RANDOM", dir.join("random"));
    }

    /// Counts a server's start, and checks its reply to `TIME`.
    pub(super) fn note_start(&self, time: &str) {
        self.starts.fetch_add(1, SeqCst);

        let shown = self.shown.load(SeqCst);
        let expected = format!("{}\n{}", shown / 1_000_000, shown % 1_000_000);
        assert_eq!(time, expected, "this server does not read the simulated clock");
    }

    /// Shows the simulated time.
    pub(super) fn update(&self) {
        self.advance_at_least(0);
    }

    /// Like [`update`](Self::update), but two requests never see the same time, as on a real clock.
    pub(super) fn tick(&self) {
        self.advance_at_least(1);
    }

    pub(super) fn jump(&self, forward: Duration) {
        self.origin.fetch_add(forward.as_micros() as u64, SeqCst);
        self.update();
    }

    fn advance_at_least(&self, micros: u64) {
        let now = self.origin.load(SeqCst) + self.began.elapsed().as_micros() as u64;
        let now = now.max(self.shown.load(SeqCst) + micros);

        self.shown.store(now, SeqCst);
        self.file.write_all_at(&now.to_ne_bytes(), 0).expect("the file is writable");
    }
}
