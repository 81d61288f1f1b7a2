//! Finds the descendants of this process, whichever process group or session they have moved to.
//!
//! On Linux a subreaper adopts the orphans among its descendants, so no process can leave its tree,
//! and `/proc` lists that tree. On other systems nothing is found, and callers are left with the
//! command's process group.
//!
//! Among hundreds of processes, a walk can miss a descendant in another process group. After a crash or
//! a timeout of the command, the lock is then held until that descendant exits.

use std::{collections::HashSet, fs, io, path::Path, process};

use nix::{
    sys::signal::{Signal, kill, killpg},
    unistd::{Pid, getpid},
};

/// The watchdog cannot send KILL during a walk, so it repeats only a few walks, and no long one.
/// With lower limits, a process that moves to another parent during a walk is missed more often.
const MAX_WALKS: usize = 4;
const LARGE_TREE: usize = 250;

/// Makes this process the parent of every descendant whose own parent exits.
pub(super) fn adopt_orphans() -> io::Result<()> {
    #[cfg(target_os = "linux")]
    nix::sys::prctl::set_child_subreaper(true)?;
    Ok(())
}

/// Whether descendants can be found. The `/proc` of another PID namespace would name the wrong
/// processes.
pub(super) fn are_visible() -> bool {
    let own_entry = process::id().to_string();
    cfg!(target_os = "linux")
        && fs::read_link("/proc/self").is_ok_and(|entry| entry == Path::new(&own_entry))
}

/// The children of this process, including those that have exited and are not reaped yet.
pub(super) fn children() -> Vec<Pid> {
    if are_visible() { children_of(getpid()) } else { Vec::new() }
}

/// The descendants of this process. Parents come first, so that a shell gets a signal before it can
/// react to the death of its child.
pub(super) fn all() -> Vec<Pid> {
    if are_visible() { walk_until_stable(children_of) } else { Vec::new() }
}

/// When a process or a thread exits, its children move to another list, which a walk may already
/// have read. So the walk is repeated, within the limits, until it finds no new process.
fn walk_until_stable(mut children_of: impl FnMut(Pid) -> Vec<Pid>) -> Vec<Pid> {
    let mut processes = Vec::new();
    let mut known = HashSet::new();

    for _ in 0..MAX_WALKS {
        let mut new = walk(&mut children_of);
        new.retain(|&process| known.insert(process));
        processes.extend(&new);

        if new.is_empty() || processes.len() > LARGE_TREE {
            break;
        }
    }

    processes
}

fn walk(mut children_of: impl FnMut(Pid) -> Vec<Pid>) -> Vec<Pid> {
    let mut processes = children_of(getpid());
    let mut next = 0;
    while let Some(&process) = processes.get(next) {
        processes.extend(children_of(process));
        next += 1;
    }
    processes
}

/// Sends KILL to these processes and all their descendants. A process that forks meanwhile may
/// leave a child behind, so the caller repeats this until it has no children.
pub(super) fn kill_trees(mut processes: Vec<Pid>) {
    while let Some(process) = processes.pop() {
        // No fork escapes a signal to a whole group. This fails if the process is not a group
        // leader.
        let _ = killpg(process, Signal::SIGKILL);
        // Kill the process before listing its children, so that it cannot fork more.
        let _ = kill(process, Signal::SIGKILL);
        processes.extend(children_of(process));
    }
}

fn children_of(parent: Pid) -> Vec<Pid> {
    // The file depends on a build option of the kernel.
    if Path::new("/proc/thread-self/children").exists() {
        read_children(parent)
    } else {
        search_children(parent)
    }
}

fn read_children(parent: Pid) -> Vec<Pid> {
    let mut children = Vec::new();
    for thread in entries(&format!("/proc/{parent}/task")) {
        let list = fs::read_to_string(format!("/proc/{parent}/task/{thread}/children"));
        children.extend(list.unwrap_or_default().split_whitespace().filter_map(parse_pid));
    }
    children
}

/// Slow, as it reads the status of every process of the machine.
fn search_children(parent: Pid) -> Vec<Pid> {
    entries("/proc").filter(|&process| parent_of(process) == Some(parent)).collect()
}

fn parent_of(process: Pid) -> Option<Pid> {
    let stat = fs::read(format!("/proc/{process}/stat")).ok()?;
    // The format is `PID (NAME) STATE PARENT ...`, and the name may contain any bytes.
    let stat = String::from_utf8_lossy(&stat);
    let (_, after_name) = stat.rsplit_once(')')?;
    parse_pid(after_name.split_whitespace().nth(1)?)
}

/// The processes or threads in a directory of `/proc`.
fn entries(directory: &str) -> impl Iterator<Item = Pid> + use<> {
    let entries = fs::read_dir(directory).into_iter().flatten().map_while(Result::ok);
    entries.filter_map(|entry| parse_pid(entry.file_name().to_str()?))
}

fn parse_pid(text: &str) -> Option<Pid> {
    text.parse().ok().map(Pid::from_raw)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::{
        io::{BufRead, BufReader},
        process::{Child, Command, Stdio},
    };

    use nix::unistd::{Pid, getpid};
    use test_support::TempDir;

    use super::{
        LARGE_TREE, MAX_WALKS, adopt_orphans, children, children_of, search_children,
        walk_until_stable,
    };

    /// Returns a shell and its child, which ends when the shell's input is closed.
    fn shell_and_worker() -> (Child, Pid) {
        let mut shell = Command::new("sh")
            .args(["-c", "exec 3<&0; cat <&3 & echo $!; wait"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("it runs");

        let mut line = String::new();
        let mut output = BufReader::new(shell.stdout.take().expect("a pipe"));
        output.read_line(&mut line).expect("a line");

        (shell, Pid::from_raw(line.trim().parse().expect("a number")))
    }

    #[test]
    fn worker_is_found_if_its_parent_exits_during_the_walk() {
        adopt_orphans().expect("Linux has subreapers");
        let (mut shell, worker) = shell_and_worker();
        let parent = Pid::from_raw(shell.id().cast_signed());

        // `wait` would close the input.
        let _input = shell.stdin.take();

        let found = walk_until_stable(|process| {
            if process == parent {
                shell.kill().expect("it is a child");
                shell.wait().expect("it ends");
            }
            children_of(process)
        });

        assert_eq!(found.iter().filter(|&&process| process == worker).count(), 1);
    }

    #[test]
    fn walks_are_limited_if_new_processes_keep_arriving() {
        for (arrivals, walks) in [(1, MAX_WALKS), (LARGE_TREE + 1, 1)] {
            // No real process has a negative number.
            let mut orphans = (1..10_000).map(|number| Pid::from_raw(-number));

            let found = walk_until_stable(|process| {
                let count = if process == getpid() { arrivals } else { 0 };
                orphans.by_ref().take(count).collect()
            });

            assert_eq!(found.len(), arrivals * walks);
        }
    }

    #[test]
    fn child_is_found_with_and_without_the_list_of_the_kernel() {
        let dir = TempDir::new("children");
        let program = dir.join("odd) S 1 (name");
        std::os::unix::fs::symlink("/bin/sh", &program).expect("the directory is writable");
        let mut shell = Command::new(program).stdin(Stdio::piped()).spawn().expect("it runs");
        let child = Pid::from_raw(shell.id().cast_signed());

        assert!(children().contains(&child));
        assert!(search_children(getpid()).contains(&child));
        shell.wait().expect("it ends with its input");
    }
}
