//! Four processes contend for one lock. The fault lab does the same under faults.

#![cfg(feature = "heavy")]

use std::time::Duration;

use test_support::{LONG_LEASE, RedisServer};

use crate::common::{
    crew::{self, Log, Member, Report, Work},
    store::expired,
    waiters::wait_until_clean,
};

const ROUNDS: usize = 3;
const PROCESSES: usize = 4;
const CALLERS: usize = 250;
const MINUTE: Duration = Duration::from_mins(1);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_caller_of_each_process_has_its_turn() {
    let (server, log) = (RedisServer::start(), Log::new("turns"));
    let mut members: Vec<_> = (0..PROCESSES).map(|_| Member::start(&server, &log)).collect();
    let work = Work { callers: CALLERS, sections: 1, expire: LONG_LEASE, timeout: MINUTE };
    let mut total = Report::default();
    for _ in 0..ROUNDS {
        members.iter_mut().for_each(|member| member.begin(work));
        members.iter_mut().for_each(|member| total.add(&member.report()));
    }
    let sections = ROUNDS * PROCESSES * CALLERS;
    assert_eq!(
        (total.sections, total.contended, total.lost, total.failed),
        (sections as u64, 0, 0, 0)
    );
    assert_eq!(crew::sections(&log.read()), sections);
    wait_until_clean(&server).await;
    assert_eq!(expired(&server), 0, "a waiter waited for a claim to expire");
}
