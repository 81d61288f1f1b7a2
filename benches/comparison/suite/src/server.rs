//! Reads the server's statistics.

use std::{collections::HashMap, time::Duration};

use test_support::RedisServer;

/// Scripts cannot call these commands, so all their calls come from clients.
const NEVER_IN_SCRIPTS: [&str; 12] = [
    "auth",
    "client|setinfo",
    "eval",
    "evalsha",
    "fcall",
    "hello",
    "ping",
    "psubscribe",
    "script|load",
    "select",
    "subscribe",
    "unsubscribe",
];

/// The server's counters at one moment.
#[derive(Clone, Debug)]
pub(crate) struct Counters {
    calls: HashMap<String, u64>,
    cpu: Duration,
}

/// The difference between two readings of the counters.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Spent {
    /// Commands that clients sent.
    pub(crate) sent: u64,
    /// Commands that the server executed, including those that scripts called.
    pub(crate) ran: u64,
    pub(crate) cpu: Duration,
}

impl Counters {
    /// Sums the counters of a cluster's nodes, or reads those of one server.
    pub(crate) fn read(nodes: &[RedisServer]) -> Self {
        let mut sum = Self { calls: HashMap::new(), cpu: Duration::ZERO };
        for node in nodes {
            for (command, calls) in node.cli(&["INFO", "commandstats"]).lines().filter_map(calls_of)
            {
                *sum.calls.entry(command).or_default() += calls;
            }
            let cpu = node.cli(&["INFO", "cpu"]);
            let seconds = |name: &str| {
                let line = cpu.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
                line.and_then(|text| text.trim().parse().ok()).unwrap_or(0.0)
            };
            sum.cpu += Duration::from_secs_f64(seconds("used_cpu_user") + seconds("used_cpu_sys"));
        }
        sum
    }

    /// Returns the usage since `earlier`. With `sends_set`, every `SET` counts as sent by a client.
    pub(crate) fn since(&self, earlier: &Self, sends_set: bool) -> Spent {
        let mut spent = Spent { sent: 0, ran: 0, cpu: self.cpu.saturating_sub(earlier.cpu) };
        let mut has_scripts = false;
        for (command, &calls) in &self.calls {
            // Skip the command that reads the counters.
            if command == "info" {
                continue;
            }
            let calls = calls - earlier.calls.get(command).copied().unwrap_or_default();
            spent.ran += calls;
            if NEVER_IN_SCRIPTS.contains(&&**command) || (sends_set && command == "set") {
                spent.sent += calls;
            }
            has_scripts |= calls > 0 && command.starts_with("eval");
        }
        if !has_scripts {
            spent.sent = spent.ran;
        }
        spent
    }
}

/// Parses a line such as `cmdstat_client|setinfo:calls=12,usec=345,...`.
fn calls_of(line: &str) -> Option<(String, u64)> {
    let (command, numbers) = line.strip_prefix("cmdstat_")?.split_once(":calls=")?;
    Some((command.to_owned(), numbers.split(',').next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_in_scripts_do_not_count_as_sent() {
        let counters = |text: &str| Counters {
            calls: text.lines().filter_map(calls_of).collect(),
            cpu: Duration::ZERO,
        };
        let earlier = counters("# Commandstats\ncmdstat_set:calls=2,usec=3\n");
        let later = counters(
            "cmdstat_set:calls=12,usec=3\ncmdstat_evalsha:calls=5,usec=9\ncmdstat_info:calls=1,usec=1",
        );
        let spent = later.since(&earlier, false);
        assert_eq!((spent.sent, spent.ran), (5, 15));
        let spent = later.since(&earlier, true);
        assert_eq!((spent.sent, spent.ran), (15, 15));
    }
}
