//! Processes that want one lock all the time take turns, and have it for about the same number of
//! sections.
//!
//! A busy machine may keep a process from one of its turns. So the tests judge many turns, by a
//! rule that neither a few missed turns can break nor a few lucky ones satisfy.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use cache_lock::LockManager;
use test_support::{LONG_LEASE, RedisServer, wait_until};
use tokio::time::sleep;

use crate::common::{
    crew::{Log, Member, Work, sections},
    simulated::simulated,
    store::{LONG, release},
    timing::SECOND,
};

simulated! {
    alone:
        caller_that_comes_again_at_once_leaves_turns_to_others;
}

/// The most sections of a cohort while another manager waits: the first, and one for each
/// hand-over.
const COHORT: usize = 1 + 128;
const TURNS_OF_EACH: usize = 200;

/// The process of each complete section in a log.
fn holders(log: &str) -> Vec<&str> {
    let lines = log.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
    lines.filter_map(|line| line.strip_prefix("end ")?.split(' ').nth(1)).collect()
}

/// The consecutive sections of one process. A process that overstays its cohort has several turns
/// in a row.
fn turns<'a>(holders: &'a [&str]) -> Vec<&'a [&'a str]> {
    holders.chunk_by(PartialEq::eq).flat_map(|run| run.chunks(COHORT)).collect()
}

fn contend(processes: usize) -> String {
    let (server, log) = (RedisServer::start(), Log::new(&format!("fairness-{processes}")));
    let mut members: Vec<_> = (0..processes).map(|_| Member::start(&server, &log)).collect();
    let work = Work { callers: 20, sections: 0, expire: LONG_LEASE, timeout: 60 * SECOND };
    members.iter_mut().for_each(|member| member.begin(work));
    for turns_of_each in (0..=TURNS_OF_EACH).step_by(TURNS_OF_EACH / 4) {
        wait_until("they take more turns", || {
            std::thread::sleep(Duration::from_millis(300));
            turns(&holders(&log.read())).len() >= processes * turns_of_each
        });
    }
    members.iter_mut().for_each(|member| member.end());
    let reported: u64 = members.iter_mut().map(|member| member.report().sections).sum();
    let log = log.read();
    assert_eq!(sections(&log) as u64, reported);
    log
}

fn assert_fair(processes: usize) {
    let log = contend(processes);
    let holders = holders(&log);
    let turns = turns(&holders);
    let is_early = |round: &&[&[&str]]| round[1..].iter().any(|turn| turn[0] == round[0][0]);
    let early = turns.windows(processes).filter(is_early).count();
    assert!(early < turns.len() / 4, "{early} of {} turns came before another's", turns.len());

    let mut counts = HashMap::<_, usize>::new();
    holders.iter().for_each(|process| *counts.entry(process).or_default() += 1);
    let share = |count: &usize| (count * processes) as f64 / holders.len() as f64;
    assert_eq!(counts.len(), processes);
    assert!(counts.values().map(share).all(|share| (0.8..1.2).contains(&share)), "{counts:?}");
}

#[cfg(feature = "heavy")]
#[test]
fn two_processes_take_turns_and_have_their_shares() {
    assert_fair(2);
}

#[cfg(feature = "heavy")]
#[test]
fn four_processes_take_turns_and_have_their_shares() {
    assert_fair(4);
}

/// Two managers of one caller each want the lock again as soon as they have released it. The
/// sections are so long that a manager that has waited yields after each.
async fn caller_that_comes_again_at_once_leaves_turns_to_others() {
    let server = RedisServer::start();
    let holders = Arc::new(Mutex::new(Vec::new()));
    let mut callers = Vec::new();

    for id in 0..2 {
        let locks = LockManager::connect(&server.url()).await.expect("the server runs");
        let holders = Arc::clone(&holders);
        callers.push(tokio::spawn(async move {
            for _ in 0..10 {
                let guard = locks.acquire("room", &LONG).await.expect("it gets its turn");
                holders.lock().expect("no panic").push(id);
                sleep(SECOND * 3 / 10).await;
                release(guard).await;
            }
        }));
    }

    for caller in callers {
        caller.await.expect("no panic");
    }
    let holders = holders.lock().expect("no panic");
    assert_eq!(*holders, [0, 1].repeat(10));
}
