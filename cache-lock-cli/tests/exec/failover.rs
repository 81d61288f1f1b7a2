//! Behind sentinels, a lock moves to the new primary.

use test_support::{ReplicatedRedis, wait_until};

use crate::common::{exec, hold, try_lock};

#[test]
fn command_keeps_its_lock_in_a_failover() {
    let servers = ReplicatedRedis::start();
    let holder = hold(&servers.url(), &[]);
    for server in servers.servers() {
        server.wait_until_caught_up(servers.primary());
    }

    servers.fail_over();
    servers.wait_until_whole();
    assert_eq!(try_lock(&servers.url()), Some(75));
    holder.process.signal("TERM");
    assert_eq!(holder.finish().code, Some(143));
    assert_eq!(try_lock(&servers.url()), Some(0));
}

/// Exit code 75 would tell a scheduler that another process runs the job.
#[test]
fn command_that_starts_in_a_failover_reports_no_contention() {
    let servers = ReplicatedRedis::start();
    let _holder = hold(&servers.url(), &[]);

    // The failover makes no progress, since no replica accepts its promotion.
    for replica in &servers.servers()[1..] {
        replica.cli(&["ACL", "SETUSER", "default", "-slaveof", "-replicaof"]);
    }
    let leader = &servers.sentinels()[0];
    leader.cli(&["SENTINEL", "SET", "main", "failover-timeout", "600000"]);
    wait_until("a failover begins", || leader.command(&["SENTINEL", "FAILOVER", "main"]).is_ok());

    // The command waits only for a majority. Of two sentinels, that includes the leader.
    let url = servers.url();
    let (url, _) = url.rsplit_once("&node=").expect("it lists three");

    for key in ["job", "free"] {
        for wait in [&["-n"][..], &["-w", "1s"]] {
            let output = exec(url, &[&[key], wait].concat(), "exit 0").finish();
            assert_eq!(output.code, Some(69), "{key} {wait:?}: {}", output.stderr);
            assert!(output.stderr.contains("perform a failover"), "{}", output.stderr);
        }
    }
}
