//! `cache-lock completions`.

use clap_complete::Shell;

use crate::output::{Output, SUCCESS};

/// Prints a shell completion script
///
/// For bash: cache-lock completions bash > ~/.local/share/bash-completion/completions/cache-lock
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    shell: Shell,
}

pub(crate) fn run(mut command: clap::Command, options: &Options) -> Output {
    let mut script = Vec::new();
    clap_complete::generate(options.shell, &mut command, "cache-lock", &mut script);
    // clap_complete 4.6 spells a hyphenated name in two ways, which stops bash from completing
    // subcommands (github.com/clap-rs/clap/issues/6421).
    let script = String::from_utf8_lossy(&script).replace("cache__subcmd__lock", "cache__lock");

    Output::new(script, SUCCESS)
}
