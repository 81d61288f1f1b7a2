//! A process that locks without the library: it polls with `SET NX PX`, and releases by
//! compare-and-delete.

use std::{
    io,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    thread::{self, sleep},
    time::Duration,
};

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use redis::{Client, Connection, RedisResult};

use crate::{
    clock::{self, millis},
    key::{Group, Key},
    link::{Link, Running},
    wire::{Assignment, Begun, Kind, Order, Report, Stats},
};

const LEASE: u64 = 400;
const CALLERS: u64 = 2;
const RELEASE: &str =
    "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0";

pub(crate) fn work(assignment: Assignment) -> io::Result<()> {
    let finish = Arc::new(AtomicBool::new(false));
    let (exit, exiting) = mpsc::channel();
    let exit = Mutex::new(exit);
    let link = Link::open(&assignment, {
        let finish = Arc::clone(&finish);
        move |order| match order {
            Order::Finish => finish.store(true, Ordering::SeqCst),
            Order::Exit => {
                if let Ok(exit) = exit.lock() {
                    let _ = exit.send(());
                }
            }
            _ => {}
        }
    })?;

    let url = assignment.url.clone().ok_or(io::ErrorKind::InvalidInput)?;
    let client = Client::open(url).map_err(io::Error::other)?;

    let mut callers = Vec::new();
    for number in 0..CALLERS {
        let client = client.clone();
        let link = Arc::clone(&link);
        let assignment = assignment.clone();
        let finish = Arc::clone(&finish);
        callers.push(thread::spawn(move || call(&client, &link, &assignment, number, &finish)));
    }

    for caller in callers {
        caller.join().map_err(|_| io::Error::other("a caller has panicked"))?;
    }

    link.send(&Report::Idle { stats: Stats::default(), left: Vec::new() });
    let _ = exiting.recv();
    Ok(())
}

fn call(
    client: &Client,
    link: &Arc<Link>,
    assignment: &Assignment,
    number: u64,
    finish: &AtomicBool,
) {
    let Assignment { seed, process, incarnation, .. } = *assignment;
    let stream = u64::from(process) << 40 | u64::from(incarnation) << 16 | number;
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    random.set_stream(stream);

    let prefix = assignment.work.setup.prefix();
    let mut connection = None;
    while !finish.load(Ordering::SeqCst) {
        let key = if number == 0 {
            Key { group: Group::Slow, number: 0 }
        } else {
            Key { group: Group::Hot, number: random.random_range(0..assignment.work.hot) }
        };

        if lock(client, &mut connection, link, prefix, key, &mut random).is_err() {
            connection = None;
            sleep(Duration::from_millis(50));
        }

        let pause = if number == 0 { 1 } else { random.random_range(1..8) };
        sleep(Duration::from_millis(pause));
    }
}

fn lock(
    client: &Client,
    kept: &mut Option<Connection>,
    link: &Arc<Link>,
    prefix: &str,
    key: Key,
    random: &mut ChaCha8Rng,
) -> RedisResult<()> {
    let connection = match kept {
        Some(connection) => connection,
        None => {
            let timeout = Duration::from_millis(300);
            let connection = kept.insert(client.get_connection_with_timeout(timeout)?);
            connection.set_read_timeout(Some(timeout))?;
            connection
        }
    };

    let token = format!("foreign:{}:{:016x}", std::process::id(), random.random::<u64>());
    let name = format!("{prefix}{key}");
    let called = clock::now();
    let taken: Option<String> = redis::cmd("SET")
        .arg(&name)
        .arg(&token)
        .arg("NX")
        .arg("PX")
        .arg(LEASE)
        .query(connection)?;
    if taken.is_none() {
        if key.group == Group::Slow {
            // Retry just as the lease expires, since the allowance for clock drift is short.
            let left: i64 = redis::cmd("PTTL").arg(&name).query(connection)?;
            sleep(Duration::from_millis(left.clamp(0, 50).unsigned_abs()));
        }
        return Ok(());
    }

    section(link, key, called, random);

    redis::Script::new(RELEASE).key(&name).arg(&token).invoke::<i64>(connection)?;
    if key.group == Group::Slow {
        // Without a pause, this process would acquire the lock again before all others.
        sleep(Duration::from_secs(1));
    }
    Ok(())
}

fn section(link: &Arc<Link>, key: Key, called: u64, random: &mut ChaCha8Rng) {
    let (mut running, response) = link.begin(Begun {
        kind: Kind::Foreign,
        key,
        token: None,
        called,
        begin: clock::now(),
        bound: 0,
        valid_until: called + millis(LEASE - LEASE / 100 - 2),
        kept_until: 0,
        expire: millis(LEASE),
        is_renewed: false,
    });

    if let Some(read) = Running::read(response.blocking_recv()) {
        sleep(Duration::from_millis(random.random_range(0..5)));
        let _ = running.write(read, 0).blocking_recv();
    }
}
