//! Measures the cost of a lock, compared with baselines of raw commands and with other crates.
//!
//! All implementations of a workload take turns within each round, on private Redis servers, so
//! that noise affects them equally. Compare only results of the same run.

mod cli;
mod clock;
mod features;
mod implementation;
mod outcome;
mod report;
mod run;
mod sale;
mod section;
mod server;
mod task;
mod worker;
mod workload;

use std::{process::ExitCode, sync::LazyLock};

use cache_lock::{LockManager, LockManagerBuilder};
use clap::Parser;

use crate::{cli::Options, section::SocketDirectory};

type Error = Box<dyn std::error::Error + Send + Sync>;

/// The manual advises a namespace, and it costs time, so each manager has one.
const NAMESPACE: &str = "locks";

fn builder() -> LockManagerBuilder {
    LockManager::builder().namespace(NAMESPACE)
}

fn main() -> ExitCode {
    let outcome = match std::env::args().nth(1).as_deref() {
        Some(worker::ARGUMENT) => worker::main(),
        Some(features::stampede::ARGUMENT) => features::stampede::work(),
        _ => benchmark(&Options::parse()),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("The benchmark failed: {error}");
            ExitCode::FAILURE
        }
    }
}

fn benchmark(options: &Options) -> Result<(), Error> {
    LazyLock::force(&report::COMMIT);

    if options.each_feature {
        let runtime = tokio::runtime::Runtime::new()?;
        let results = runtime.block_on(features::measure(options))?;
        return report::features::write(options, &results);
    }

    let sockets = SocketDirectory::new()?;
    let plans = workload::plan(options, sockets.path());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let results = runtime.block_on(run::all(&plans))?;
    report::write(options, &results)
}
