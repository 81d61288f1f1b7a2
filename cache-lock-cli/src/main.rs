//! The `cache-lock` command.
#![cfg_attr(not(unix), allow(dead_code, reason = "several errors belong to `exec` alone"))]

mod cli;
mod command;
mod duration;
mod error;
mod log;
mod login;
mod output;
mod server;
mod shown;
mod stderr;

use std::process::ExitCode;

use clap::CommandFactory;

use crate::{
    cli::{Command, Options},
    error::Error,
};

fn main() -> ExitCode {
    // The program name selects the watchdog, so that it does not appear among the subcommands or
    // their completions.
    #[cfg(unix)]
    if std::env::args_os().next().is_some_and(|name| name == command::exec::watchdog::NAME) {
        return command::exec::watchdog::run();
    }

    let exit_code = run();
    stderr::flush();
    exit_code
}

/// Looks for `--json` in a command line that cannot be parsed.
fn requests_json() -> bool {
    std::env::args_os().take_while(|argument| argument != "--").any(|argument| argument == "--json")
}

#[tokio::main(flavor = "current_thread")]
async fn run() -> ExitCode {
    let options = match Options::read() {
        Ok(options) => options,
        Err(message) => return print_usage(&message),
    };

    // `man` has no JSON form, even for its errors.
    let json = options.server.json && !matches!(options.command, Command::Man(_));
    match &options.command {
        Command::Doctor(_) => {}
        Command::Exec(exec) => log::print(json, exec.waits()),
        _ => log::print(json, false),
    }

    run_subcommand(options, json).await.unwrap_or_else(|error| error.end(json))
}

async fn run_subcommand(options: Options, json: bool) -> Result<ExitCode, Error> {
    let server = &options.server;
    let output = match &options.command {
        // Standard output belongs to the command that `exec` runs.
        Command::Exec(exec) => return command::exec::run(server, exec).await,
        Command::Ls(ls) => command::ls::run(server, ls).await?,
        Command::Show(show) => command::show::run(server, show).await?,
        Command::Doctor(doctor) => command::doctor::run(server, doctor).await?,
        Command::Release(release) => command::release::run(server, release).await?,
        Command::Completions(shell) => command::completions::run(Options::command(), shell),
        Command::Man(man) => command::man::run(Options::command(), man)?,
    };

    stderr::flush();
    Ok(output.print(json))
}

fn print_usage(message: &clap::Error) -> ExitCode {
    // Help and the version are not errors, and go to standard output.
    if !message.use_stderr() {
        let written = message.print();
        return output::finish(written, output::SUCCESS, requests_json());
    }

    let text = shown::usage_error(&message.to_string());
    if requests_json() {
        return Error::Usage(text.trim_start_matches("error: ").to_owned()).end(true);
    }

    stderr::note(&format!("{text}\n"));
    ExitCode::from(error::USAGE)
}
