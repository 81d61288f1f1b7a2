//! Ctrl-C, Ctrl-Z and `fg`, in an interactive shell on a terminal of its own.

use std::{
    io::{Read, Write},
    process::{Child, Command, Stdio},
    sync::{Arc, Mutex, PoisonError},
    thread,
};

use test_support::{RedisServer, wait_until};

use crate::{
    common::{PROGRAM, exec, try_lock},
    family::Family,
};

const CTRL_C: &str = "\u{3}";
const CTRL_Z: &str = "\u{1a}";
const PROMPT: &str = "shell> ";

/// A terminal, and the program that has it. `$LOCK` is `cache-lock exec`.
struct Terminal {
    process: Child,
    screen: Arc<Mutex<String>>,
}

impl Terminal {
    fn open(redis: &RedisServer, program: &str) -> Self {
        // A background job of a script ignores Ctrl-C, and its children inherit that.
        let mut process = Command::new("env")
            .args(["--default-signal", "script"])
            .args(["--quiet", "--flush", "--command", program, "/dev/null"])
            .envs([("SHELL", "/bin/sh"), ("TERM", "dumb")])
            .env("REDIS_URL", redis.url())
            .env("LOCK", format!("{PROGRAM} exec"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("there is env(1)");
        let screen = Arc::new(Mutex::new(String::new()));
        let mut output = process.stdout.take().expect("it is a pipe");
        let seen = Arc::clone(&screen);
        thread::spawn(move || {
            let mut bytes = [0; 1024];
            while let Ok(length @ 1..) = output.read(&mut bytes) {
                let text = String::from_utf8_lossy(&bytes[..length]);
                seen.lock().unwrap_or_else(PoisonError::into_inner).push_str(&text);
            }
        });
        Self { process, screen }
    }

    /// Opens a terminal with a shell that has job control.
    fn with_shell(redis: &RedisServer) -> Self {
        let terminal = Self::open(redis, "bash --noprofile --norc --noediting -i");
        // Typed input must not look like output.
        terminal.type_in("stty -echo; PS1='shell''> '\n");
        terminal.wait_for(PROMPT);
        terminal
    }

    fn type_in(&self, keys: &str) {
        let mut keyboard = self.process.stdin.as_ref().expect("it is a pipe");
        keyboard.write_all(keys.as_bytes()).expect("the terminal is there");
    }

    /// Waits until the shell has the terminal again, and for the exit code of the command.
    #[track_caller]
    fn wait_for_code(&self, code: u8) {
        self.wait_for(PROMPT);
        self.type_in("echo code: $?\n");
        self.wait_for(&format!("code: {code}\r"));
    }

    /// Waits for the text, and discards the output up to its end.
    #[track_caller]
    fn wait_for(&self, text: &str) {
        wait_until(text, || {
            let mut screen = self.screen.lock().unwrap_or_else(PoisonError::into_inner);
            let end = screen.find(text).map(|start| start + text.len());
            end.map(|end| screen.drain(..end)).is_some()
        });
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // The terminal hangs up, and its jobs end.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
fn ctrl_c_ends_the_command() {
    let redis = RedisServer::start();
    let shell = Terminal::with_shell(&redis);
    shell.type_in("$LOCK job -- sh -c 'echo inside; exec sleep 600'\n");
    shell.wait_for("inside");
    shell.type_in(CTRL_C);
    shell.wait_for_code(130);
    assert_eq!(try_lock(&redis.url()), Some(0));
}

#[test]
fn ctrl_c_frees_the_lock_despite_hold_at_least() {
    let redis = RedisServer::start();
    let shell = Terminal::with_shell(&redis);
    shell.type_in("$LOCK job -n --hold-at-least 1h -- sh -c 'echo inside; exec sleep 600'\n");
    shell.wait_for("inside");
    shell.type_in(CTRL_C);
    shell.wait_for_code(130);
    assert_eq!(try_lock(&redis.url()), Some(0));
}

#[test]
fn ctrl_c_ends_the_script_that_runs_the_command() {
    let redis = RedisServer::start();
    let shell = Terminal::with_shell(&redis);
    shell.type_in(
        "bash -c 'for turn in 1 2; do $LOCK job -- sh -c \"echo turn $turn; exec sleep 600\"; done; \
         echo went on'\n",
    );
    shell.wait_for("turn 1");
    shell.type_in(CTRL_C);
    shell.wait_for_code(130);
}

#[test]
fn ctrl_c_ends_the_script_although_the_command_handles_it() {
    let redis = RedisServer::start();
    let step = "$| = 1; $SIG{INT} = sub { exit 1 }; print qq(turn @ARGV\\n); sleep 1 while 1";

    for interpreter in ["bash", "sh"] {
        for input in ["", "</dev/null"] {
            let shell = Terminal::with_shell(&redis);
            let script =
                format!("for turn in 1 2; do $LOCK job -- perl -e \"$0\" $turn {input}; done");
            shell.type_in(&format!("{interpreter} -c '{script}' '{step}'\n"));
            shell.wait_for("turn 1");

            shell.type_in(CTRL_C);
            shell.wait_for_code(130);
        }
    }
}

#[test]
fn command_substitution_reads_from_the_terminal() {
    let redis = RedisServer::start();
    let question = "sh -c 'echo question >&2; read line </dev/tty; echo $line'";
    let picker = format!("$LOCK job -- yes | {{ read first; {question}; }}");
    let nested = format!("$LOCK outer -- $LOCK job -- timeout --foreground 1h {question}");

    for command in [format!("$LOCK job -- {question}"), picker, nested] {
        let shell = Terminal::with_shell(&redis);
        shell.type_in(&format!("line=$({command}); echo \"read $line\"\n"));
        shell.wait_for("question");

        shell.type_in("a line\n");
        shell.wait_for("read a line");
    }
}

#[test]
fn shell_keeps_its_terminal_beside_a_process_substitution() {
    let redis = RedisServer::start();
    let shell = Terminal::with_shell(&redis);
    let script = "echo question >&2; read line; echo $line; exec sleep 600";
    shell.type_in(&format!("read line < <(exec $LOCK job --expire 10m -- sh -c '{script}')\n"));
    shell.wait_for("question");

    shell.type_in("a line\n");
    shell.wait_for_code(0);

    shell.type_in("kill -USR1 $!\n");
    wait_until("the signal ends the command", || try_lock(&redis.url()) == Some(0));
}

#[test]
fn ctrl_c_reaches_a_command_that_has_left_the_process_group() {
    let redis = RedisServer::start();
    let shell = Terminal::with_shell(&redis);
    shell.type_in("$LOCK job -- timeout 100 sh -c 'echo inside; exec sleep 600'\n");
    shell.wait_for("inside");
    shell.type_in(CTRL_C);
    shell.wait_for_code(130);
}

#[test]
fn lock_is_held_after_ctrl_c_until_the_worker_has_exited() {
    let (redis, family) = (RedisServer::start(), Family::new());
    let shell = Terminal::with_shell(&redis);
    let command = family.command("trap 'exit 3' INT; $WORKER & wait");
    shell.type_in(&format!("$LOCK job --grace 0s -- {command}\n"));
    shell.wait_for("ready");
    shell.type_in(CTRL_C);
    shell.wait_for("is held until they exit");
    shell.type_in(CTRL_Z);
    shell.wait_for("Stopped");
    shell.wait_for(PROMPT);
    assert_eq!(try_lock(&redis.url()), Some(75));
    family.let_worker_exit();
    shell.type_in("fg\n");
    shell.wait_for_code(3);
    assert!(family.is_dead());
}

#[test]
fn ctrl_z_gives_the_shell_back_and_fg_the_command() {
    let redis = RedisServer::start();
    let shell = Terminal::with_shell(&redis);
    shell.type_in("$LOCK job -- sh -c 'echo inside; read line; echo \"read $line\"'\n");
    shell.wait_for("inside");
    shell.type_in(CTRL_Z);
    shell.wait_for("Stopped");
    shell.wait_for(PROMPT);
    assert_eq!(try_lock(&redis.url()), Some(75));
    shell.type_in("fg\n");
    shell.wait_for("LOCK job");
    shell.type_in("a line\n");
    shell.wait_for("read a line");
    shell.wait_for_code(0);
}

#[test]
fn command_does_not_go_on_if_its_lock_was_lost_while_it_was_stopped() {
    let redis = RedisServer::start();
    let shell = Terminal::with_shell(&redis);
    shell.type_in("$LOCK job --expire 1s -- sh -c 'echo inside; read line; echo went on'\n");
    shell.wait_for("inside");
    shell.type_in(CTRL_Z);
    shell.wait_for("Stopped");
    assert_eq!(exec(&redis.url(), &["job"], "exit 0").finish().code, Some(0));
    shell.type_in("fg\n");
    shell.wait_for("the command was terminated");
    shell.wait_for_code(76);
}

#[test]
fn keys_reach_a_command_in_a_pipeline() {
    let redis = RedisServer::start();
    let shell = Terminal::with_shell(&redis);
    let command = "$LOCK job -- sh -c 'echo inside; read line </dev/tty; echo \"read $line\"; exec sleep 600'";
    shell.type_in(&format!("{command} | cat\n"));
    shell.wait_for("inside");
    shell.type_in("a line\n");
    shell.wait_for("read a line");
    shell.type_in(CTRL_C);
    shell.wait_for(PROMPT);
    assert_eq!(try_lock(&redis.url()), Some(0));
}

#[test]
fn ctrl_z_stops_a_pipeline() {
    let redis = RedisServer::start();
    let shell = Terminal::with_shell(&redis);
    // Avoid a shell, which may not stop while it is starting a command.
    let program =
        "$| = 1; $SIG{CONT} = sub { print qq(going on\\n) }; print qq(inside\\n); sleep while 1";
    shell.type_in(&format!("$LOCK job -- perl -e '{program}' | cat\n"));
    shell.wait_for("inside");
    shell.type_in(CTRL_Z);
    shell.wait_for("Stopped");
    shell.wait_for(PROMPT);
    shell.type_in("fg\n");
    shell.wait_for("going on");
    shell.type_in(CTRL_C);
    shell.wait_for(PROMPT);
    assert_eq!(try_lock(&redis.url()), Some(0));
}

#[test]
fn ctrl_z_stops_nothing_that_no_shell_could_continue() {
    let redis = RedisServer::start();
    let script = "echo inside; read line; echo \"read $line\"; exec sleep 600";
    let terminal = Terminal::open(&redis, &format!("$LOCK job --expire 10m -- sh -c '{script}'"));
    terminal.wait_for("inside");
    terminal.type_in(CTRL_Z);
    terminal.type_in("a line\n");
    terminal.wait_for("read a line");
    terminal.type_in(CTRL_C);
    wait_until("the lock is free", || try_lock(&redis.url()) == Some(0));
}
