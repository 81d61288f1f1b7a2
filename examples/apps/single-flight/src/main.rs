//! The command `single-flight`.

use std::process::ExitCode;

use clap::Parser;
use example_support::{end, print};
use single_flight::cli::Options;
use single_flight::fleet::Fleet;
use single_flight::{Error, worker};

#[tokio::main]
async fn main() -> ExitCode {
    let options = Options::parse();
    let outcome =
        if options.worker { worker::work().await.map(|()| true) } else { run(options).await };
    end("single-flight", outcome)
}

/// Returns whether the fleet started as it should.
async fn run(options: Options) -> Result<bool, Error> {
    options.check()?;
    let json = options.json;
    let fleet = Fleet::prepare(options).await?;
    if !json {
        print(&fleet.header());
    }
    let report = fleet.start().await?;
    print(&if json { format!("{}\n", report.json()?) } else { format!("\n{}", report.text()) });
    Ok(report.is_ok())
}
