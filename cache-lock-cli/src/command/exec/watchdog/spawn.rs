//! Starts the command as execvp(3) does: a script without `#!` is run by the shell.

use std::{
    env,
    ffi::OsStr,
    fs::File,
    io::{self, Read},
    os::{
        fd::OwnedFd,
        unix::{ffi::OsStrExt, process::CommandExt as _},
    },
    path::{Path, PathBuf},
    process::Command,
};

use nix::{
    errno::Errno,
    unistd::{AccessFlags, Pid, access},
};

use crate::command::exec::channel::Setup;

pub(super) fn spawn(setup: &Setup, stdin: OwnedFd) -> io::Result<Pid> {
    let program = &setup.program;
    let start = |command: &mut Command| {
        if let Some(group) = setup.shared_group {
            command.process_group(group);
        }
        command.args(&setup.arguments).stdin(stdin.try_clone()?).spawn()
    };

    let child = match start(&mut Command::new(program)) {
        Err(error) if error.raw_os_error() == Some(Errno::ENOEXEC as i32) => {
            let script = find(program).filter(|file| is_text(file)).ok_or(error)?;
            start(Command::new("/bin/sh").arg("--").arg(script))
        }
        child => child,
    };

    Ok(Pid::from_raw(child?.id().cast_signed()))
}

fn find(program: &OsStr) -> Option<PathBuf> {
    if program.as_bytes().contains(&b'/') {
        return Some(program.into());
    }

    env::split_paths(&env::var_os("PATH")?)
        .map(|directory| directory.join(program))
        .find(|file| file.is_file() && access(file, AccessFlags::X_OK).is_ok())
}

/// The test that shells use. A binary for another machine fails with the same error as a script,
/// and must not run as one.
fn is_text(file: &Path) -> bool {
    let Ok(file) = File::open(file) else { return false };
    let mut start = Vec::new();
    let read = file.take(128).read_to_end(&mut start);

    let mut first_line = start.iter().take_while(|&&byte| byte != b'\n');
    read.is_ok() && !first_line.any(|&byte| byte == 0)
}
