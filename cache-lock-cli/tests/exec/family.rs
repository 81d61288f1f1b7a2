//! Commands whose descendants are hard to end, and a check that all of them are dead.

use std::fs;

use test_support::{Running, TempDir};

use crate::common::exec;

/// One process of each kind that a signal to the command's process group does not end. All ignore
/// TERM. The shell prints its parent's process ID, and runs `$LAST_STEP` if that is set.
pub(crate) const ESCAPERS: &str = r#"
    trap '' TERM
    idle='trap "" TERM; touch $DIR/$0; while [ -d $DIR ]; do sleep 0.1; done'
    sh -c "$idle" same-group &
    timeout 600 sh -c "$idle" own-group &
    setsid sh -c "$idle" own-session &
    (setsid sh -c "$idle" orphan &)
    setsid sh -c "sh -c 'kill -STOP \$\$' & $idle; kill -KILL \$!" stopped &
    perl -MPOSIX -e 'open F, ">$ENV{DIR}/forking";
        while (-d $ENV{DIR}) { exit if fork; setsid; select undef, undef, undef, 0.002 }' &
    for name in same-group own-group own-session orphan stopped forking; do
        until [ -e $DIR/$name ]; do sleep 0.01; done
    done
    echo "ready $PPID"
    $LAST_STEP
    wait
"#;

/// A worker that needs the test's permission to exit after a terminating signal.
const WORKER: &str = r#"
    $| = 1;
    $SIG{$_} = sub { print "worker got $_[0]\n"; $ending = 1 } for qw(TERM INT HUP QUIT);
    print "ready $$\n";
    select undef, undef, undef, 0.01 while -d $ENV{DIR} && !($ending && -e "$ENV{DIR}/may-exit");
"#;

/// The processes of one command. Each inherits a file lock, which is free only when the last of
/// them is dead. They end by themselves when the directory is removed.
pub(crate) struct Family(TempDir);

impl Family {
    pub(crate) fn new() -> Self {
        let dir = TempDir::new("family");
        fs::write(dir.join("worker"), WORKER).expect("the directory is writable");
        Self(dir)
    }

    /// Writes a script that has `$DIR` and `$WORKER`, and returns the shell command that runs it.
    pub(crate) fn command(&self, script: &str) -> String {
        let dir = self.0.path().display();
        let script = format!(
            "export DIR={dir} WORKER='perl {dir}/worker'; ulimit -c 0; exec 9>$DIR/alive; flock 9\n{script}"
        );
        fs::write(self.0.join("script"), script).expect("the directory is writable");
        format!("sh {dir}/script")
    }

    /// Runs a script under the lock `job`, and returns when the script has printed "ready ".
    pub(crate) fn start(&self, url: &str, options: &[&str], script: &str) -> Running {
        let script = format!("exec {}", self.command(script));
        let command = exec(url, &[&["job"], options].concat(), &script);
        let _ = command.wait_for_line("ready ");
        command
    }

    /// A shell command that runs a script under `exec`, whose standard error is a full pipe until
    /// the worker may exit. `$0` is the program, and `$1` the URL.
    pub(crate) fn with_full_stderr(&self, options: &str, script: &str) -> String {
        let fill =
            "perl -e '$SIG{ALRM} = sub { exit }; alarm 1; syswrite STDERR, 1 x 4096 while 1'";
        let job = self.command(&format!("{fill}; {script}"));

        let dir = self.0.path().display();
        let reader =
            format!("while [ -d {dir} -a ! -e {dir}/may-exit ]; do sleep 0.1; done; cat >&2");

        format!(
            "exec 3>&1; \"$0\" exec --redis \"$1\" job {options} -- {job} 2>&1 >&3 | ({reader})"
        )
    }

    pub(crate) fn let_worker_exit(&self) {
        fs::write(self.0.join("may-exit"), "").expect("the directory is writable");
    }

    /// A command that waits for the lock, and exits with 0 if the family is dead when it gets the
    /// lock.
    pub(crate) fn next_holder(&self, url: &str) -> Running {
        exec(url, &["job"], &self.check())
    }

    pub(crate) fn is_dead(&self) -> bool {
        Running::start("sh", &["-c", &self.check()]).finish().code == Some(0)
    }

    fn check(&self) -> String {
        format!("flock --nonblock --shared {} true", self.0.join("alive").display())
    }
}
