//! The exit codes and their error messages.

use std::fs;

use test_support::{RedisServer, Running, TempDir};

use crate::common::{PROGRAM, exec, try_lock};

/// Returns the path. Another process writes the file: a fork of this one could inherit it open, and
/// it could not run.
fn executable(dir: &TempDir, name: &str, content: &str) -> String {
    let (source, file) = (dir.join("source").display().to_string(), dir.join(name));
    fs::write(&source, content).expect("the directory is writable");
    let file = file.display().to_string();
    assert_eq!(Running::start("install", &[&source, &file]).finish().code, Some(0));
    file
}

#[test]
fn exit_code_is_that_of_the_command() {
    let redis = RedisServer::start();
    for (script, code) in [
        ("exit 0", 0),
        ("exit 7", 7),
        ("kill -KILL $$", 137),
        ("kill $$", 143),
        ("kill -35 $$", 163),
        ("kill -64 $$", 192),
    ] {
        assert_eq!(exec(&redis.url(), &["job"], script).finish().code, Some(code), "{script}");
    }
}

#[test]
fn command_that_cannot_run_has_the_exit_code_of_a_shell() {
    let (redis, dir) = (RedisServer::start(), TempDir::new("program"));
    let file = dir.join("file").display().to_string();
    fs::write(&file, "").expect("the directory is writable");
    let binary = executable(&dir, "binary", "\x7fELF\0\0 of another machine");
    let script = executable(&dir, "script", "#!/no/such/interpreter\n");
    for (program, code) in [("no-such-program", 127), (&file, 126), (&binary, 126), (&script, 127)]
    {
        let exec = ["exec", "--redis", &redis.url(), "job", "-n", "--hold-at-least", "1h"];
        let arguments = [&exec[..], &[program, "-n", "--help"]].concat();
        let output = Running::start(PROGRAM, &arguments).finish();
        assert_eq!(output.code, Some(code));
        let error = format!("cache-lock: cannot run `{program}`: ");
        assert!(output.stderr.starts_with(&error), "{}", output.stderr);
        assert_eq!(try_lock(&redis.url()), Some(0));
    }
}

#[test]
fn script_without_an_interpreter_line_is_run_by_the_shell() {
    let (redis, dir) = (RedisServer::start(), TempDir::new("program"));
    let file = executable(&dir, "plain-script", "echo \"$CACHE_LOCK_KEY $# $1\"; exit 3");
    let path = format!("PATH=/no/such/directory:{}", dir.path().display());
    for program in [&file, "plain-script"] {
        let arguments = [&path, PROGRAM, "exec", "--redis", &redis.url(), "job", program, "a b"];
        let output = Running::start("env", &arguments).finish();
        assert_eq!((output.code, output.stdout.as_str()), (Some(3), "job 1 a b\n"), "{program}");
    }
}

#[test]
fn command_inherits_the_descriptors_of_exec_and_no_others() {
    let redis = RedisServer::start();
    let script = r#"
        probe='cat; cat <&5; ls /proc/$$/fd; grep SigBlk /proc/self/status'
        echo fifth | { exec 5<&0; echo input | "$@" sh -c "$probe"; }
    "#;
    let run = |prefix: &[&str]| {
        Running::start("sh", &[&["-c", script, "sh"], prefix].concat()).finish().stdout
    };
    let alone = run(&[]);
    assert!(alone.starts_with("input\nfifth\n"), "{alone}");
    assert_eq!(run(&[PROGRAM, "exec", "--redis", &redis.url(), "job", "--"]), alone);
}

#[test]
fn error_says_what_to_do() {
    let redis = RedisServer::builder().password("secret").start();
    let port = redis.port();
    redis.kill();
    let url = format!("redis://:secret@127.0.0.1:{port}");
    for (arguments, code, error) in [
        (&["exec", "job", "true"][..], 64, "set REDIS_URL or pass --redis"),
        (&["exec", "--redis", "", "job", "true"], 64, "set REDIS_URL or pass --redis"),
        (&["exec", "--redis", "http://a", "job", "true"], 64, "redis://"),
        (&["exec", "job"], 64, "<COMMAND>"),
        (&["exec", "job", "--redis", &url, "true"], 69, "cannot connect to"),
    ] {
        let output = Running::start(PROGRAM, arguments).finish();
        assert_eq!(output.code, Some(code), "{arguments:?}: {}", output.stderr);
        assert!(output.stderr.contains(error), "{arguments:?}: {}", output.stderr);
        assert!(!output.stderr.contains("secret"), "{}", output.stderr);
    }
}

#[test]
fn option_out_of_range_is_an_error_of_the_command_line() {
    let redis = RedisServer::start();
    for (arguments, error) in [(&["job", "--expire", "1ms"][..], "`expire` is 1ms"), (&[""], "key")]
    {
        let output = exec(&redis.url(), arguments, "echo ran").finish();
        assert_eq!((output.code, output.stdout.as_str()), (Some(64), ""));
        assert!(output.stderr.contains(error), "{}", output.stderr);
    }
}
