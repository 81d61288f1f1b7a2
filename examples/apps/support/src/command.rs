//! Command-line helpers for the examples: server arguments, durations, output and exit codes.

use std::error::Error;
use std::io::{self, Write};
use std::process::ExitCode;
use std::time::Duration;

use cache_lock::LockManager;
use clap::Args;

use crate::{ServerUrl, Signal, Unusable, locks_on};

/// The longest duration that a command line accepts.
const LONGEST: Duration = Duration::from_mins(1);

/// The servers of a run. Without a server, the locks or the data are kept in memory.
#[derive(Debug, Clone, Args)]
pub struct Servers {
    /// Redis server for the locks.
    #[arg(long, value_name = "URL", env = "REDIS_URL", hide_env_values = true, global = true)]
    redis: Option<ServerUrl>,

    /// MongoDB server for the data.
    #[arg(long, value_name = "URL", env = "MONGODB_URI", hide_env_values = true, global = true)]
    mongodb: Option<ServerUrl>,
}

impl Servers {
    /// The Redis URL. An empty value counts as unset, so that a shell can clear the variable for a
    /// single command.
    #[must_use]
    pub fn redis(&self) -> Option<&ServerUrl> {
        self.redis.as_ref().filter(|url| !url.is_empty())
    }

    /// The MongoDB URL. An empty value counts as unset, as for [`redis`](Self::redis).
    #[must_use]
    pub fn mongodb(&self) -> Option<&ServerUrl> {
        self.mongodb.as_ref().filter(|url| !url.is_empty())
    }

    /// Creates a lock manager on the Redis server, or in memory if there is no server.
    ///
    /// # Errors
    /// When the server cannot be used.
    pub async fn locks(&self) -> Result<LockManager, Unusable> {
        match self.redis() {
            Some(url) => locks_on(url).await,
            None => Ok(LockManager::in_memory()),
        }
    }

    /// The arguments that are missing for a run of several processes.
    #[must_use]
    pub fn missing(&self) -> Option<&'static str> {
        match (self.redis(), self.mongodb()) {
            (None, None) => Some("--redis and --mongodb"),
            (None, Some(_)) => Some("--redis"),
            (Some(_), None) => Some("--mongodb"),
            (Some(_), Some(_)) => None,
        }
    }
}

/// Parses a duration such as `500us`, `1ms` or `2s`.
///
/// # Errors
/// Returns a message that names the expected format or the maximum.
pub fn duration(text: &str) -> Result<Duration, String> {
    let unit = text.trim_start_matches(|c: char| c.is_ascii_digit());
    let number = &text[..text.len() - unit.len()];
    let wrong = || "expected a duration such as 500us, 1ms or 2s".to_owned();
    let number: u64 = number.parse().map_err(|_| wrong())?;
    let duration = match unit {
        "us" => Duration::from_micros(number),
        "ms" => Duration::from_millis(number),
        "s" => Duration::from_secs(number),
        _ => return Err(wrong()),
    };
    if duration > LONGEST { Err(format!("the maximum is {LONGEST:?}")) } else { Ok(duration) }
}

/// Writes to standard output and ignores errors. If the reader closes the pipe early, the exit code
/// still reports the result.
pub fn print(text: &str) {
    let _ = io::stdout().write_all(text.as_bytes());
}

/// Returns a command's exit code: 0 for `Ok(true)` and 1 for `Ok(false)`. An error is printed and
/// gives 2, or the shell's code for the signal that caused it.
pub fn end(command: &str, outcome: Result<bool, impl Error>) -> ExitCode {
    let error = match outcome {
        Ok(ok) => return ExitCode::from(u8::from(!ok)),
        Err(error) => error,
    };
    let _ = writeln!(io::stderr(), "{command}: {error}");
    let signal = error.source().and_then(|source| source.downcast_ref::<Signal>());
    ExitCode::from(signal.map_or(2, |signal| signal.exit_code()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_a_unit() {
        assert_eq!(duration("250us"), Ok(Duration::from_micros(250)));
        assert_eq!(duration("0ms"), Ok(Duration::ZERO));
        assert_eq!(duration("2s"), Ok(Duration::from_secs(2)));
        for wrong in ["", "1", "ms", "-1ms", "1h", "1 ms", "61s", "1.5ms", "99999999999999999999s"]
        {
            assert!(duration(wrong).is_err(), "{wrong:?}");
        }
    }
}
