//! The `cache-lock` command.
#![cfg_attr(not(unix), allow(dead_code, reason = "several errors belong to `exec` alone"))]

mod cli;
mod command;
mod duration;
mod error;
mod log;
mod server;
mod shown;

use std::process::ExitCode;

use clap::{CommandFactory, Parser};

use crate::cli::{Command, Options};

fn main() -> ExitCode {
    // The program name selects the watchdog, so that it does not appear among the subcommands or
    // their completions.
    #[cfg(unix)]
    if std::env::args_os().next().is_some_and(|name| name == command::exec::watchdog::NAME) {
        return command::exec::watchdog::run();
    }
    run()
}

/// Looks for `--json` in a command line that cannot be parsed.
fn requests_json() -> bool {
    std::env::args_os().take_while(|argument| argument != "--").any(|argument| argument == "--json")
}

#[tokio::main(flavor = "current_thread")]
async fn run() -> ExitCode {
    let options = match Options::try_parse() {
        Ok(options) => options,
        Err(message) if message.use_stderr() => {
            let text = shown::usage_error(&message.to_string());
            if requests_json() {
                return error::Error::Usage(text.trim_start_matches("error: ").to_owned())
                    .end(true);
            }
            eprintln!("{text}");
            return ExitCode::from(error::USAGE);
        }
        // Help and the version are not errors, and go to standard output.
        Err(message) => {
            let _ = message.print();
            return ExitCode::SUCCESS;
        }
    };
    match &options.command {
        Command::Doctor(_) => {}
        Command::Exec(exec) => log::print(options.server.json, exec.waits()),
        _ => log::print(options.server.json, false),
    }
    match options.command {
        Command::Exec(exec) => command::exec::run(&options.server, exec).await,
        Command::Ls(ls) => command::ls::run(&options.server, ls).await,
        Command::Show(show) => command::show::run(&options.server, show).await,
        Command::Doctor(doctor) => command::doctor::run(&options.server, doctor).await,
        Command::Release(release) => command::release::run(&options.server, release).await,
        Command::Completions(completions) => {
            command::completions::run(Options::command(), &completions)
        }
        Command::Man(man) => command::man::run(Options::command(), &man),
    }
}
