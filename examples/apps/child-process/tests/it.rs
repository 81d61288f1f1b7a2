//! Tests `Child`. The child processes are ignored tests of this same binary.

#![cfg(target_os = "linux")]

use std::{fs, thread};

use child_process::{Child, accept, report};
use test_support::{signal, wait_until};

fn start(child: &str, job: &str) -> Child<usize> {
    Child::start(&["--ignored", "--exact", child, "--nocapture"], &job).expect("the child starts")
}

fn next(child: &mut Child<usize>) -> usize {
    child.blocking_next().expect("the child has not failed").expect("the child has not exited")
}

/// Whether a process is running. One that has exited remains a zombie until its new parent reaps
/// it.
fn runs(process: usize) -> bool {
    let stat = fs::read_to_string(format!("/proc/{process}/stat"));
    stat.is_ok_and(|stat| !stat.contains(") Z "))
}

/// Whether all threads of a process have stopped.
fn is_stopped(process: u32) -> bool {
    let threads = fs::read_dir(format!("/proc/{process}/task")).expect("the process is running");
    let mut stats = threads.flatten().map(|thread| fs::read_to_string(thread.path().join("stat")));
    stats.all(|stat| stat.is_ok_and(|stat| stat.contains(") T ")))
}

#[test]
#[ignore = "run by the other tests as another process"]
fn counts_letters() {
    let (mut text, mut orders) = accept::<String, Option<String>>().expect("there is a parent");
    report(&text.len()).expect("the parent reads");
    while let Some(Some(more)) = orders.blocking_recv() {
        print!("no message, and no end of the line: ");
        text += &more;
        report(&text.len()).expect("the parent reads");
    }
}

#[test]
#[ignore = "run by the other tests as another process"]
fn fails() {
    let (how, _orders) = accept::<String, ()>().expect("there is a parent");
    eprintln!("last words");
    match how.as_str() {
        "garbage" => println!("\u{1e}garbage"),
        "flood" => (0..100).for_each(|_| println!("{}", "flood".repeat(1 << 18))),
        _ => panic!("{how}"),
    }
    thread::park();
}

#[test]
#[ignore = "run by the other tests as another process"]
fn has_stopped_child() {
    accept::<String, ()>().expect("there is a parent");
    let mut child = start("counts_letters", "");
    next(&mut child);
    signal(child.process.id(), "STOP");
    // The signal may be slow on a busy machine, and the kernel sends SIGHUP only if the child has
    // already stopped.
    wait_until("the child has stopped", || is_stopped(child.process.id()));
    report(&child.process.id()).expect("the parent reads");
    thread::park();
}

#[test]
fn parent_and_child_exchange_messages() {
    let mut child = start("counts_letters", "one");
    assert_eq!(next(&mut child), 3);
    child.send(&Some("three")).expect("the child reads");
    assert_eq!(next(&mut child), 8);
    child.send(&None::<String>).expect("the child reads");
    assert_eq!(child.blocking_next().expect("the child exits successfully"), None);
}

#[test]
fn error_of_a_failed_child_includes_its_stderr() {
    for (how, reason) in [("panic", "101"), ("garbage", "expected value"), ("flood", "a flood")] {
        let error = start("fails", how).blocking_next().expect_err(how).to_string();
        assert!(error.contains(reason) && error.contains("last words"), "{how}: {error}");
    }
}

#[test]
fn dropped_child_is_killed() {
    let mut child = start("counts_letters", "");
    next(&mut child);
    let process = child.process.id() as usize;
    assert!(runs(process));
    drop(child);
    assert!(!runs(process));
}

#[test]
fn child_ends_with_killed_parent_even_if_it_is_stopped() {
    let mut parent = start("has_stopped_child", "");
    let child = next(&mut parent);
    assert!(runs(child));
    parent.process.kill().expect("the process is running");
    wait_until("the child has ended", || !runs(child));
}
