//! Reads the flags, starts a run, and prints its report.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::ExitCode;

use clap::Parser;
use example_support::{end, print};
use tracing_subscriber::util::SubscriberInitExt;

use super::cli::Options;
use super::plot::Strip;
use super::report::{Report, wrapped};
use super::run::Run;
use super::{Error, log, plot, worker};

/// Runs the command `seckill` with the arguments of this process.
pub async fn run_command() -> ExitCode {
    let options = Options::parse();
    log::of_groups(io::stderr).init();

    let outcome =
        if options.worker { worker::work().await.map(|()| true) } else { run(options).await };
    end("seckill", outcome)
}

/// Returns whether every mode kept its guarantees.
async fn run(options: Options) -> Result<bool, Error> {
    options.check()?;
    let Options { json, histograms, .. } = options;

    // Detect an unwritable path before the sale rather than after it.
    let picture = options.plot.clone();
    if let Some(path) = &picture {
        check_writable(path).map_err(|error| plot_error(path, error))?;
    }

    let run = Run::prepare(options).await?;
    let header = run.header();
    if !json {
        print(&wrapped(&header));
    }

    let save_plot = |report: &Report| {
        let Some(path) = &picture else { return Ok(()) };
        fs::write(path, draw(&header, report)).map_err(|error| plot_error(path, error))
    };

    let report = match run.start().await {
        Err(Error::Incomplete(partial)) => {
            if !partial.finished.modes.is_empty() {
                save_plot(&partial.finished)?;
            }
            print(&if json { partial.json()? + "\n" } else { format!("\n{}", partial.text()) });

            // A broken guarantee matters more than the outage.
            return if partial.finished.is_ok() { Err(partial.into()) } else { Ok(false) };
        }
        report => report?,
    };

    save_plot(&report)?;

    if histograms {
        print(&report.histograms());
    }
    if json {
        print(&format!("{}\n", report.json()?));
    } else {
        print(&format!("\n{}", report.text()));
    }

    Ok(report.is_ok())
}

fn draw(header: &str, report: &Report) -> String {
    let title = header.lines().next().unwrap_or_default();
    let modes: Vec<_> = report
        .modes
        .iter()
        .map(|mode| Strip { name: mode.mode.name(), remarks: mode.remarks(), waits: &mode.waits })
        .collect();
    plot::svg(title, &modes)
}

/// Checks that `path` is writable without truncating it, so an earlier plot survives until the new
/// one is ready.
fn check_writable(path: &Path) -> io::Result<()> {
    match File::create_new(path) {
        Ok(_) => fs::remove_file(path),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            File::options().write(true).open(path).map(drop)
        }
        Err(error) => Err(error),
    }
}

fn plot_error(path: &Path, source: io::Error) -> Error {
    Error::Plot { path: path.display().to_string(), source }
}
