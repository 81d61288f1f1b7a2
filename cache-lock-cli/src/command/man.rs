//! `cache-lock man`.

use clap_mangen::Man;

use crate::{
    error::Error,
    login::WithoutLogin,
    output::{Output, SUCCESS},
};

/// Prints a man page
///
/// To read it: cache-lock man exec | man -l -
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// The command that the page is about [default: cache-lock itself]
    #[arg(value_parser = WithoutLogin)]
    command: Option<String>,
}

pub(crate) fn run(program: clap::Command, options: &Options) -> Result<Output, Error> {
    let mut program = program.disable_help_subcommand(true);
    // Gives the subcommands their full names and the global options.
    program.build();

    let command = match &options.command {
        None => &program,
        Some(name) => {
            program.find_subcommand(name).ok_or_else(|| Error::NoSuchCommand(name.clone()))?
        }
    };

    let mut page = Vec::new();
    let version = concat!("cache-lock ", env!("CARGO_PKG_VERSION"));
    Man::new(command.clone()).source(version).render(&mut page)?;

    Ok(Output::new(String::from_utf8_lossy(&page).into_owned(), SUCCESS))
}
