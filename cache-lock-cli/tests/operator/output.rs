//! Output that cannot be written.

use std::{
    fs::File,
    io,
    process::{Command, Stdio},
};

use serde_json::Value;
use test_support::RedisServer;

/// Each way to print a result, with its usual exit code.
const PRINTING: [(&str, i32); 13] = [
    ("ls", 0),
    ("ls --json", 0),
    ("show held", 0),
    ("show free --json", 1),
    ("doctor --strict", 1),
    ("doctor --strict --json", 1),
    ("release held --force --yes", 0),
    ("release free --force --yes --json", 1),
    ("completions bash", 0),
    ("man", 0),
    ("--help", 0),
    ("exec --help", 0),
    ("--version", 0),
];

/// Returns the exit code and standard error of a command that finds the lock `held` taken.
fn run(server: &RedisServer, line: &str, stdout: Stdio, stderr: Stdio) -> (Option<i32>, String) {
    server.cli(&["SET", "held", "cl2:app-7.4242.0:0", "PX", "3600000"]);

    let mut command = Command::new(env!("CARGO_BIN_EXE_cache-lock"));
    command.env_clear().env("REDIS_URL", server.url()).args(line.split(' '));
    let output = command.stdout(stdout).stderr(stderr).output().expect("the command starts");

    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}

fn full_disk() -> Stdio {
    File::options().write(true).open("/dev/full").expect("Linux has /dev/full").into()
}

fn closed_pipe() -> Stdio {
    let (reader, writer) = io::pipe().expect("a pipe can be opened");
    drop(reader);
    writer.into()
}

#[test]
fn failed_write_is_an_error() {
    let server = RedisServer::start();

    for (line, usual) in PRINTING {
        let (code, stderr) = run(&server, line, full_disk(), Stdio::piped());
        let expected = if usual == 0 { 74 } else { usual };
        assert_eq!(code, Some(expected), "{line}: {stderr}");
        assert!(stderr.contains("cannot write the result"), "{line}: {stderr}");

        if line.contains("--json") {
            let error: Value = serde_json::from_str(&stderr).expect("the error is JSON");
            assert_eq!(error["exit_code"], expected, "{line}");
        }
    }
}

#[test]
fn closed_pipe_is_quiet_and_keeps_the_exit_code() {
    let server = RedisServer::start();

    for (line, usual) in PRINTING {
        let ended = run(&server, line, closed_pipe(), Stdio::piped());
        assert_eq!(ended, (Some(usual), String::new()), "{line}");
    }
}

#[test]
fn failed_write_to_standard_error_keeps_the_exit_code() {
    let server = RedisServer::start();

    for (line, usual) in [("ls free", 0), ("release free --force", 1), ("--wrong", 64)] {
        for stderr in [full_disk(), closed_pipe()] {
            let (code, _) = run(&server, line, Stdio::null(), stderr);
            assert_eq!(code, Some(usual), "{line}");
        }
    }
}
