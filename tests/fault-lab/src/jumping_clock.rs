//! Moves the clocks of a process with a library that is preloaded before libc. The wall clock runs
//! 0.8 % fast.

use std::{fs::File, os::unix::fs::FileExt};

use test_support::{Preload, TempDir};

use crate::clock;

static LIBRARY: Preload = Preload::new(include_str!("jumping_clock.c"));

#[derive(Debug)]
pub(crate) struct JumpingClock {
    dir: TempDir,
    offsets: File,
    /// In nanoseconds.
    began: u64,
    /// In milliseconds.
    wall: i64,
    suspended: i64,
}

impl JumpingClock {
    /// `None` if there is no C compiler for Linux.
    pub(crate) fn new() -> Option<Self> {
        let dir = TempDir::new("clock");
        LIBRARY.write_to(&dir.join("clock.so")).ok()?;

        let offsets = File::create(dir.join("offsets")).expect("the directory is writable");
        let clock = Self { dir, offsets, began: clock::now(), wall: 0, suspended: 0 };
        clock.write();
        Some(clock)
    }

    /// The environment variables for the process.
    pub(crate) fn variables(&self) -> Vec<(String, String)> {
        let path = |name| self.dir.join(name).display().to_string();
        vec![("LD_PRELOAD".into(), path("clock.so")), ("JUMPING_CLOCK".into(), path("offsets"))]
    }

    /// Sets the wall clock's offset from the machine's, in milliseconds. Returns how far the clock
    /// jumped forward.
    pub(crate) fn set(&mut self, millis: i64) -> i64 {
        let ahead = millis - std::mem::replace(&mut self.wall, millis);
        self.write();
        ahead
    }

    /// Moves the clock that counts suspends, as a suspend of this length does.
    pub(crate) fn suspend(&mut self, millis: i64) {
        self.suspended += millis;
        self.write();
    }

    fn write(&self) {
        let nanos = [self.wall * 1_000_000, self.suspended * 1_000_000, self.began.cast_signed()];
        let bytes: Vec<u8> =
            nanos.iter().flat_map(|nanos| [*nanos, !nanos]).flat_map(i64::to_ne_bytes).collect();
        self.offsets.write_all_at(&bytes, 0).expect("the directory is writable");
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::clock::wall_micros;

    /// A quorum relies on the uptime to keep a restarted server out.
    #[test]
    fn uptime_of_a_server_does_not_include_the_offset() {
        let mut clock = JumpingClock::new().expect("there is a C compiler");
        clock.set(2 * 86_400_000);
        let mut server = test_support::RedisServer::builder();
        for (name, value) in clock.variables() {
            server = server.variable(&name, &value);
        }
        let info = server.start().cli(&["INFO", "server"]);
        assert!(info.contains("uptime_in_days:0"), "{info}");
    }

    #[test]
    fn clock_of_another_program_jumps() {
        let mut clock = JumpingClock::new().expect("there is a C compiler");
        let date = |clock: &JumpingClock| {
            let ran = Command::new("date").arg("+%s%6N").envs(clock.variables()).output();
            let text = String::from_utf8(ran.expect("there is one").stdout).expect("ASCII");
            text.trim().parse::<i64>().expect("a number")
        };

        for (millis, ahead) in [(0, 0), (3_600_000, 3_600_000), (-1_500, -3_601_500), (0, 1_500)] {
            assert_eq!(clock.set(millis), ahead);
            let from = wall_micros() + millis * 1_000;
            let reported = date(&clock);
            let until = wall_micros() + millis * 1_000;
            let fast = (clock::now() - clock.began).cast_signed() / 125_000;
            assert!(
                from < reported && reported <= until + fast,
                "{from} < {reported} <= {until} + {fast}"
            );
        }
    }
}
