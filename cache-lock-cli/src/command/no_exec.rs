//! `cache-lock exec` on systems other than Unix, where it cannot stop a command before the lease
//! expires.

use std::{ffi::OsString, process::ExitCode};

use crate::{error::Error, server::Server};

/// Not available on this system: it needs the process groups and signals of Unix
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    #[arg(hide = true, trailing_var_arg = true, allow_hyphen_values = true)]
    _arguments: Vec<OsString>,
}

impl Options {
    pub(crate) fn waits(&self) -> bool {
        false
    }
}

pub(crate) async fn run(_: &Server, _: &Options) -> Result<ExitCode, Error> {
    let message = "`exec` is not available on this system, since it needs the process groups and \
                   signals of Unix to stop a command whose lock is lost; on Windows, run it in WSL";
    Err(Error::Usage(message.to_owned()))
}
