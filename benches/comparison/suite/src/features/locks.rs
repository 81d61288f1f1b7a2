//! Exclusive locks through the attribute and the blocking interface, sets, and tickets.

use std::{
    ops::Range,
    sync::{Arc, LazyLock},
    time::Instant,
};

use cache_lock::{LockKey, LockOptions, cache_lock};
use redis::{Cmd, Script};

use super::{Bench, Clients, Done, ROUND, empty, ensure, grouped, micros_since, new_token, repeat};
use crate::Error;

type BlockingCall = fn(&Clients) -> Done;

pub(super) const RELEASE_TEXT: &str =
    "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0";

pub(super) static RELEASE: LazyLock<Script> = LazyLock::new(|| Script::new(RELEASE_TEXT));

static ACQUIRE: LazyLock<Script> = LazyLock::new(|| {
    Script::new(
        "if not redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', 10000) then return 0 end
         return redis.call('INCR', KEYS[2])",
    )
});

/// Replaces the owner of a lock. With a second key, it also returns a new fencing token.
static REPLACE: LazyLock<Script> = LazyLock::new(|| {
    Script::new(
        "if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end
         redis.call('SET', KEYS[1], ARGV[2], 'PX', 10000)
         return KEYS[2] and redis.call('INCR', KEYS[2]) or 1",
    )
});

/// Its keys are the locks, and then their counters.
static ACQUIRE_ALL: LazyLock<Script> = LazyLock::new(|| {
    Script::new(
        "local locks, fences = #KEYS / 2, {}
         if redis.call('EXISTS', unpack(KEYS, 1, locks)) > 0 then return fences end
         for i = 1, locks do
           redis.call('SET', KEYS[i], ARGV[1], 'PX', 10000)
           fences[i] = redis.call('INCR', KEYS[locks + i])
         end
         return fences",
    )
});

static RELEASE_ALL: LazyLock<Script> = LazyLock::new(|| {
    Script::new(
        "local released = 0
         for _, key in ipairs(KEYS) do
           if redis.call('GET', key) == ARGV[1] then released = released + redis.call('DEL', key) end
         end
         return released",
    )
});

pub(super) async fn measure(bench: &mut Bench<'_>) -> Done {
    let alone = async |clients: &_| repeat(clients, 1, lock_by_hand).await;
    let in_body = async |clients: &_| repeat(clients, 1, lock_in_body).await;
    bench.add(("a lock".to_owned(), "the attribute"), empty, in_body, alone).await?;

    let blocking: [(_, BlockingCall); 2] =
        [("the manager", block_on_manager), ("the attribute", block_in_body)];
    for (interface, call) in blocking {
        let ours = async |clients: &_| block(clients, move |clients, _| call(clients)).await;
        let baseline = async |clients: &_| block(clients, block_by_hand).await;
        bench.add(("a blocking lock".to_owned(), interface), empty, ours, baseline).await?;
    }

    for keys in [2, 50, 1000] {
        let case = format!("a set of {} keys", grouped(keys));
        let baseline =
            async |clients: &_| repeat(clients, 1, move |it, _| set_by_hand(it, 0..keys)).await;

        let ours = async |clients: &_| repeat(clients, 1, move |it, _| set(it, 0..keys)).await;
        bench.add((case.clone(), "the manager"), empty, ours, baseline).await?;

        let ours =
            async |clients: &_| repeat(clients, 1, move |it, _| set_in_body(it, 0..keys)).await;
        bench.add((case, "the attribute"), empty, ours, baseline).await?;
    }

    let ours = async |clients: &_| repeat(clients, 1, ticket).await;
    let baseline = async |clients: &_| repeat(clients, 1, ticket_by_hand).await;
    bench
        .add(("a ticket, issued and adopted".to_owned(), "the manager"), empty, ours, baseline)
        .await
}

pub(super) fn set_if_free(token: &str) -> Cmd {
    redis::cmd("SET").arg("raw:1").arg(token).arg("NX").arg("PX").arg(10_000).take()
}

#[cache_lock(prefix = "room", key = "{room}", with = clients.locks)]
async fn lock_in_body(clients: Arc<Clients>, room: u32) -> Done {
    Ok(())
}

async fn lock_by_hand(clients: Arc<Clients>, _: u32) -> Done {
    let (mut redis, token) = (clients.redis.clone(), new_token());

    ensure(set_if_free(&token).query_async(&mut redis).await?, "a lock")?;
    ensure(RELEASE.key("raw:1").arg(&token).invoke_async(&mut redis).await?, "a release")
}

/// Like [`repeat`], for one caller that blocks its thread.
async fn block(
    clients: &Arc<Clients>,
    call: impl Fn(&Clients, &mut redis::Connection) -> Done + Send + 'static,
) -> Result<f64, Error> {
    let clients = Arc::clone(clients);

    let calling = tokio::task::spawn_blocking(move || {
        let mut redis = clients.client.get_connection()?;
        let started = Instant::now();

        let mut calls = 0_u32;
        while started.elapsed() < ROUND {
            call(&clients, &mut redis)?;
            calls += 1;
        }
        Ok(micros_since(started) / f64::from(calls))
    });
    calling.await?
}

fn block_on_manager(clients: &Clients) -> Done {
    clients.locks.blocking().acquire_unfenced("room:1", &LockOptions::new())?.release()?;
    Ok(())
}

#[cache_lock(prefix = "room", key = "1", with = clients.locks)]
fn block_in_body(clients: &Clients) -> Done {
    Ok(())
}

fn block_by_hand(_: &Clients, redis: &mut redis::Connection) -> Done {
    let token = new_token();

    ensure(set_if_free(&token).query(redis)?, "a lock")?;
    ensure(RELEASE.key("raw:1").arg(&token).invoke(redis)?, "a release")
}

async fn set(clients: Arc<Clients>, rooms: Range<u32>) -> Done {
    let keys = Vec::from_iter(rooms.map(|room| LockKey::new("room").part(room)));
    clients.locks.acquire_all(keys, &LockOptions::new()).await?.release().await?;
    Ok(())
}

#[cache_lock(prefix = "room", keys = rooms.clone(), with = clients.locks)]
async fn set_in_body(clients: Arc<Clients>, rooms: Range<u32>) -> Done {
    Ok(())
}

async fn set_by_hand(clients: Arc<Clients>, rooms: Range<u32>) -> Done {
    let (mut redis, token) = (clients.redis.clone(), new_token());
    let keys = Vec::from_iter(rooms.map(|room| format!("raw:{room}")));
    let counters = Vec::from_iter(keys.iter().map(|key| format!("{key}:fence")));

    let fences: Vec<u64> =
        ACQUIRE_ALL.key(&keys).key(counters).arg(&token).invoke_async(&mut redis).await?;
    let released: usize = RELEASE_ALL.key(&keys).arg(&token).invoke_async(&mut redis).await?;
    ensure(fences.len() == keys.len() && released == keys.len(), "a set")
}

async fn ticket(clients: Arc<Clients>, _: u32) -> Done {
    let ticket = clients.locks.lock("room:1").await?.into_ticket().await?;
    clients.locks.adopt(&ticket, &LockOptions::new()).await?.release().await?;
    Ok(())
}

async fn ticket_by_hand(clients: Arc<Clients>, _: u32) -> Done {
    let mut redis = clients.redis.clone();
    let [holder, ticket, token] = [(); 3].map(|()| new_token());
    let fenced = ["raw:1", "raw:1:fence"];

    ensure(ACQUIRE.key(&fenced).arg(&holder).invoke_async(&mut redis).await?, "a lock")?;
    ensure(
        REPLACE.key("raw:1").arg(&holder).arg(&ticket).invoke_async(&mut redis).await?,
        "a ticket",
    )?;
    ensure(
        REPLACE.key(&fenced).arg(&ticket).arg(&token).invoke_async(&mut redis).await?,
        "an adoption",
    )?;
    ensure(RELEASE.key("raw:1").arg(&token).invoke_async(&mut redis).await?, "a release")
}
