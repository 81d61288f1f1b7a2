//! The command line.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use example_support::Servers;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::server::Limits;

const ENVIRONMENT: &str = "\
Environment:
  BOOKING_JWT_SECRET          the key that signs tokens: 32 random bytes or more, the same for all
                              replicas, such as the output of `openssl rand -hex 32`
  BOOKING_ORGANISER_PASSWORD  for create-organiser";

/// A service that books slots.
///
/// With neither --redis nor --mongodb everything is in the memory of this process, for one replica.
#[derive(Debug, Clone, Parser)]
#[command(name = "booking", version, after_help = ENVIRONMENT)]
pub struct Options {
    /// Development mode: generates a secret if none is set, and adds sample users and slots.
    #[arg(long)]
    pub dev: bool,

    /// Where to listen: an address or a name, and a port; port 0 takes a free one. The first line
    /// of output says where.
    #[arg(long, default_value = "127.0.0.1:8080", value_name = "HOST:PORT")]
    pub listen: String,

    /// Its servers.
    #[command(flatten)]
    pub servers: Servers,

    /// The database on that server.
    #[arg(long, default_value = "booking", global = true)]
    pub database: String,

    /// The most slots that one user may book on one day.
    #[arg(long, default_value_t = 3)]
    pub per_day: u64,

    /// How many days ahead a slot may start. By default there is no limit.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=3660))]
    pub horizon_days: Option<u16>,

    /// How long a login lasts, in minutes.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=24 * 60))]
    pub token_minutes: u64,

    /// Trusts the proxy in front: the client's address is the last one in `X-Forwarded-For`.
    #[arg(long)]
    pub trust_proxy: bool,

    /// The most connections at once, capped by the available file descriptors. Further connections
    /// may query health and metrics, and get a 503 for anything else.
    #[arg(long, default_value_t = 16_000, value_parser = clap::value_parser!(u32).range(1..))]
    pub connections: u32,

    /// How many seconds a client has to send the head of a request; also the timeout of an idle
    /// connection.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..=600))]
    pub head_seconds: u64,

    /// How many seconds a client has to send the body of a request.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=600))]
    pub body_seconds: u64,

    /// How many seconds a write to a client may be blocked.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=600))]
    pub write_seconds: u64,

    /// How many seconds running requests have to finish at shutdown.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(..=600))]
    pub drain_seconds: u64,

    /// Milliseconds between reading a slot and booking it, to see 423 by hand; needs --dev.
    #[arg(long, value_name = "MS", requires = "dev", value_parser = clap::value_parser!(u64).range(..=60_000))]
    pub think_ms: Option<u64>,

    /// Logins and registrations are not limited, for tests; needs --dev.
    #[arg(long, requires = "dev")]
    pub unlimited: bool,

    /// Requests are not logged; warnings and errors are.
    #[arg(long)]
    pub no_access_log: bool,

    /// Exits when standard input closes, which means that the parent process is gone.
    #[arg(long, hide = true)]
    pub end_with_stdin: bool,

    /// Sets the service's clock at startup, for tests: 2027-12-31T23:30:00Z.
    #[arg(long, hide = true, value_name = "TIME", value_parser = time)]
    pub now: Option<OffsetDateTime>,

    /// A subcommand to run instead of serving.
    #[command(subcommand)]
    pub command: Option<Command>,
}

/// The subcommands.
#[derive(Debug, Clone, Subcommand)]
pub enum Command {
    /// Opens an account that may create slots; needs --mongodb.
    CreateOrganiser {
        /// Its address.
        email: String,
    },
    /// Starts replicas, runs many clients against them, and checks that nothing was booked twice.
    Storm(StormOptions),
}

/// The options of a storm.
#[derive(Debug, Clone, Args)]
pub struct StormOptions {
    /// Processes of the service; more than one need --redis and --mongodb.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u16).range(1..=16))]
    pub replicas: u16,

    /// Clients of each replica, a connection each.
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u16).range(1..=5000))]
    pub clients: u16,

    /// Slots that they all want.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub slots: u16,

    /// Seconds of listing, booking and cancelling after the race.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u16).range(..=3600))]
    pub seconds: u16,

    /// Where to write the addresses of the replicas, for `file_sd_configs` of a Prometheus that is
    /// to watch.
    #[arg(long, value_name = "FILE.json")]
    pub targets: Option<PathBuf>,
}

fn time(text: &str) -> Result<OffsetDateTime, time::error::Parse> {
    OffsetDateTime::parse(text, &Rfc3339)
}

impl Options {
    /// The limits of the server.
    #[must_use]
    pub fn limits(&self) -> Limits {
        Limits {
            connections: self.connections,
            head: Duration::from_secs(self.head_seconds),
            write: Duration::from_secs(self.write_seconds),
            drain: Duration::from_secs(self.drain_seconds),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;
    use test_support::unbounded_numbers;

    use super::Options;

    #[test]
    fn each_number_that_could_exhaust_memory_has_a_bound() {
        assert_eq!(
            unbounded_numbers(&Options::command()),
            ["booking --per_day", "booking --connections"]
        );
    }
}
