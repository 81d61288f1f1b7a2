//! The command `booking`.

use std::io;
use std::process::ExitCode;

use booking::cli::{Command, Options};
use booking::run;
use booking::storm;
use clap::Parser;
use example_support::{end, print};
use tracing::Level;
use tracing_appender::non_blocking::{NonBlockingBuilder, WorkerGuard};

#[tokio::main]
async fn main() -> ExitCode {
    let options = Options::parse();
    let _log = log(&options);
    let outcome = match &options.command {
        None => run::serve(&options).await.map(|()| true),
        Some(Command::CreateOrganiser { email }) => {
            run::create_organiser(&options, email).await.map(|()| true)
        }
        Some(Command::Storm(wanted)) => storm::run(&options, wanted).await.map(|report| {
            print(&report.text());
            report.faults.is_empty()
        }),
    };
    end("booking", outcome)
}

/// The capacity of the log's queue, in lines. Further lines are dropped.
const LINES: usize = 10_000;

/// Logs to standard error, as JSON lines or as text. Both formats escape client input.
///
/// A separate thread writes the log, so that a slow or failed reader affects no request. The guard
/// flushes the last lines when it is dropped.
fn log(options: &Options) -> WorkerGuard {
    let level = if options.no_access_log { Level::WARN } else { Level::INFO };
    let (writer, guard) =
        NonBlockingBuilder::default().buffered_lines_limit(LINES).finish(io::stderr());
    // Errors in writing the log would go to standard error too, which is what has failed.
    let log = tracing_subscriber::fmt().log_internal_errors(false);
    let log = log.with_writer(writer).with_max_level(level);
    if options.dev {
        log.with_ansi(false).init();
    } else {
        log.json().init();
    }
    guard
}
