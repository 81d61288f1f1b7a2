//! Runs on a real Redis and MongoDB, with processes that are killed.

use std::time::Duration;

use mongodb::bson::{Document, doc};
use mongodb::{Client, Database};
use test_support::{Data, MongoServer, Output, RedisServer, ReplicatedRedis, wait_until};

use crate::command::{MONGODB, hostel, number, sound_reports, start};

/// A timeout far above anything that these tests wait for.
const HANG: Duration = Duration::from_mins(1);

const SMALL: [&str; 6] = ["--students", "120", "--rooms", "6", "--chaos", "0.3"];

/// The server arguments, followed by `arguments`.
fn on<'a>(redis: &'a str, arguments: &[&'a str]) -> Vec<&'a str> {
    let mongodb = MongoServer::start().uri();
    [&["--redis", redis, "--mongodb", mongodb][..], arguments].concat()
}

/// The keys that remain in Redis, apart from fences.
fn locks_left(redis: &RedisServer) -> Vec<String> {
    let keys = redis.cli(&["KEYS", "*"]);
    keys.lines().filter(|key| !key.ends_with(":fence")).map(str::to_owned).collect()
}

/// A temporary database for one test.
struct Scratch {
    name: String,
    database: Database,
}

impl Scratch {
    async fn new(name: &str) -> Self {
        let client = Client::with_uri_str(MongoServer::start().uri()).await;
        let name = format!("hostel_test_{name}_{}", std::process::id());
        let database = client.expect("it is reachable").database(&name);
        Self { name, database }
    }

    async fn count(&self, collection: &str, filter: Document) -> u64 {
        let collection = self.database.collection::<Document>(collection);
        collection.count_documents(filter).await.expect("the request succeeds")
    }

    async fn drop(self) {
        self.database.drop().await.expect("the request succeeds");
    }
}

#[test]
fn chaos_holds_in_one_process_on_servers() {
    let _alone = MONGODB.blocking_lock();
    let redis = RedisServer::start();
    let output = hostel(&on(&redis.url(), &[&SMALL[..], &["--json"]].concat()));
    assert!(number(&sound_reports(&output)[0]["audit"], "taken") > 20, "{output:?}");
    assert_eq!(locks_left(&redis), [""; 0]);
}

#[test]
fn chaos_holds_with_processes_that_are_killed() {
    let _alone = MONGODB.blocking_lock();
    let redis = RedisServer::start();
    let url = redis.url();
    let kill = ["--processes", "3", "--kill-every", "400ms", "--json"];
    // Once with few beds, and once with enough for students to move.
    let reports: Vec<_> = ["8", "30"]
        .into_iter()
        .flat_map(|capacity| {
            let beds = ["--capacity", capacity];
            sound_reports(&hostel(&on(&url, &[&SMALL[..], &kill, &beds].concat())))
        })
        .collect();
    assert!(number(&reports[1]["calls"], "moved") > 0, "{reports:?}");
    let sum = |name| reports.iter().map(|report| number(report, name)).sum::<i64>();
    assert!(sum("killed") > 0 && sum("begun_again") > 0, "{reports:?}");
    assert!(reports.iter().all(|report| number(&report["audit"], "taken") > 20), "{reports:?}");
}

#[test]
fn run_ends_when_visits_take_longer_than_the_time_between_kills() {
    let _alone = MONGODB.blocking_lock();
    let redis = RedisServer::start();
    let race = ["--students", "6", "--processes", "2", "--payment-time", "200ms", "--json"];
    let kill = ["--kill-every", "10ms"];

    let output = hostel(&on(&redis.url(), &[&race[..], &kill].concat()));

    let report = sound_reports(&output).remove(0);
    assert_eq!(number(&report, "visits"), 6, "{report}");
    assert!(number(&report, "killed") > 0, "{report}");
}

/// A process dies between paying and reserving, and at other critical steps.
#[test]
fn no_bed_is_lost_when_a_process_dies_after_a_step() {
    let _alone = MONGODB.blocking_lock();
    let redis = RedisServer::start();
    let url = redis.url();
    let race = ["--students", "60", "--rooms", "3", "--processes", "2", "--json"];
    for step in
        ["requested", "authorised", "marked-authorised", "bed-taken", "assigned", "captured"]
    {
        let crash = ["--crash-after", step];
        let report = sound_reports(&hostel(&on(&url, &[&race[..], &crash].concat()))).remove(0);
        assert_eq!(number(&report, "killed"), 1, "{step}: {report}");
        assert!(number(&report, "begun_again") > 0, "{step}: {report}");
        // Either the replacement process or the student's next call settles the payment.
        assert!(number(&report["audit"], "taken") > 10, "{step}: {report}");
    }
}

#[test]
fn no_bed_is_lost_when_redis_loses_its_data() {
    let _alone = MONGODB.blocking_lock();
    let redis = RedisServer::start();
    let url = redis.url();
    let arguments = on(&url, &[&SMALL[..], &["--processes", "2", "--json"]].concat());
    for lose in [&(|| drop(redis.cli(&["FLUSHALL"]))) as &dyn Fn(), &|| redis.restart(Data::Lose)] {
        let before = redis.calls("evalsha");
        let running = start(&arguments);
        wait_until("the race is going on", || redis.calls("evalsha") > before + 50);
        lose();
        sound_reports(&running.finish());
    }
}

#[test]
fn no_bed_or_payment_is_lost_in_a_failover() {
    let _alone = MONGODB.blocking_lock();
    let redis = ReplicatedRedis::start();
    let url = redis.url();
    let old = redis.primary();
    let before = old.calls("evalsha");
    let running = start(&on(&url, &[&SMALL[..], &["--processes", "2", "--json"]].concat()));
    wait_until("the race is going on", || old.calls("evalsha") > before + 50);
    old.kill();
    sound_reports(&running.finish());
}

/// The whole run is killed and not restarted.
#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_settles_what_a_killed_run_left() {
    let _alone = MONGODB.lock().await;
    let redis = RedisServer::start();
    let url = redis.url();
    let scratch = Scratch::new("killed").await;
    let database = ["--database", &scratch.name];
    let run = [&SMALL[..], &["--processes", "2"], &database].concat();
    let running = start(&on(&url, &run));
    let appear = async {
        // Wait until some payments are captured and some are open.
        while scratch.count("payments", doc! { "state": "captured" }).await < 5
            || scratch.count("payments", doc! { "open": true }).await < 5
        {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(HANG, appear).await.expect("it runs");
    drop(running);
    // The workers exit once they notice that their parent is gone.
    let open = doc! { "open": true };
    let mut seen = 0;
    while seen < 5 {
        // Until they exit, they may settle open payments themselves.
        let before = scratch.count("payments", doc! {}).await;
        tokio::time::sleep(Duration::from_millis(100)).await;
        seen = if scratch.count("payments", doc! {}).await == before { seen + 1 } else { 0 };
    }
    assert!(scratch.count("payments", open.clone()).await > 0, "it was killed too late");
    let check = hostel(&on(&url, &[&["check"][..], &database].concat()));
    assert_eq!(check.code, Some(1), "a crash shows: {check:?}");
    assert!(check.stdout.contains(" is not settled\n"), "{check:?}");

    let recovered = hostel(&on(&url, &[&["recover"][..], &database].concat()));
    assert_eq!(recovered.code, Some(0), "{recovered:?}");
    assert!(recovered.stdout.starts_with("Recovered: "), "{recovered:?}");
    assert_eq!(scratch.count("payments", open).await, 0);
    assert_sound(&hostel(&on(&url, &[&["check"][..], &database].concat())));
    let again = hostel(&on(&url, &[&["recover"][..], &database].concat()));
    assert_eq!(again.stdout, "Recovered: 0 payments captured, 0 refunded.\n");

    // Another run can continue in the same hostel.
    let run = hostel(&on(&url, &[&run[..], &["--json"]].concat()));
    assert!(number(&sound_reports(&run)[0]["audit"], "taken") > 20, "{run:?}");
    scratch.drop().await;
}

fn assert_sound(output: &Output) {
    assert_eq!(output.code, Some(0), "{output:?}");
    assert!(output.stdout.contains("\nOK: "), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_count_that_is_wrong_in_the_database_is_found() {
    let _alone = MONGODB.lock().await;
    let redis = RedisServer::start();
    let url = redis.url();
    let scratch = Scratch::new("wrong").await;
    let database = ["--database", &scratch.name];
    let run = ["--students", "30", "--rooms", "3"];
    assert_sound(&hostel(&on(&url, &[&run[..], &database].concat())));
    let rooms = scratch.database.collection::<Document>("rooms");
    let one_more = doc! { "$push": { "occupants": "student-nobody" } };
    rooms.update_one(doc! { "number": 2 }, one_more).await.expect("the request succeeds");
    let check = hostel(&on(&url, &[&["check"][..], &database].concat()));
    assert_eq!(check.code, Some(1), "{check:?}");
    let named = "- student-nobody is an occupant of room 2, and does not point at it\n";
    assert!(check.stdout.contains(named), "{check:?}");
    assert!(check.stdout.ends_with(" rules do not hold.\n"), "{check:?}");
    scratch.drop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_database_is_left_behind() {
    let _alone = MONGODB.lock().await;
    let redis = RedisServer::start();
    let url = redis.url();
    let client = Client::with_uri_str(MongoServer::start().uri()).await.expect("it is reachable");
    for (signal, code) in [("INT", 130), ("TERM", 143)] {
        // Long enough that it does not end by itself.
        let slow = ["--students", "50", "--payment-time", "60s", "--processes", "2"];
        let running = start(&on(&url, &slow));
        let name = running.wait_for_line(", database ");
        let payments = client.database(&name).collection::<Document>("payments");
        let appear = async {
            while payments.count_documents(doc! {}).await.expect("the request succeeds") == 0 {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(HANG, appear).await.expect("its processes are at work");

        running.process.signal(signal);
        assert_eq!(running.finish().code, Some(code), "{signal}");
        let names = client.list_database_names().await.expect("the request succeeds");
        assert!(!names.contains(&name), "{signal}: {name} is still there");
    }
}

#[test]
fn the_greatest_seed_reaches_the_workers_and_the_next_run_wraps_around() {
    let _alone = MONGODB.blocking_lock();
    let redis = RedisServer::start();
    let seed = u64::MAX.to_string();
    let race = ["--students", "6", "--processes", "2", "--runs", "2", "--seed", &seed, "--json"];
    let reports = sound_reports(&hostel(&on(&redis.url(), &race)));
    let seeds: Vec<_> = reports.iter().map(|report| report["seed"].as_u64()).collect();
    assert_eq!(seeds, [Some(u64::MAX), Some(0)]);
}
