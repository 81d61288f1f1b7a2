//! Free read locks and permits.

use std::sync::{Arc, LazyLock};

use cache_lock::{LockKey, LockOptions, cache_lock};
use redis::Script;

use super::{Bench, Clients, Done, empty, ensure, new_token, of_callers, repeat};

static JOIN: LazyLock<Script> = LazyLock::new(|| {
    Script::new(
        "local time = redis.call('TIME')
         local now = time[1] * 1000 + math.floor(time[2] / 1000)
         redis.call('ZREMRANGEBYSCORE', KEYS[1], '-inf', now)
         if redis.call('ZCARD', KEYS[1]) >= tonumber(ARGV[2]) then return 0 end
         redis.call('ZADD', KEYS[1], now + 10000, ARGV[1])
         return redis.call('PEXPIRE', KEYS[1], 10000)",
    )
});

pub(super) async fn measure(bench: &mut Bench<'_>) -> Done {
    for callers in [1, 64, 500] {
        add(bench, ("a read lock", "the manager"), callers, read).await?;
        add(bench, ("a permit", "the manager"), callers, permit).await?;
    }

    add(bench, ("a read lock", "the attribute"), 64, read_in_body).await?;
    add(bench, ("a permit", "the attribute"), 64, permit_in_body).await
}

async fn add<F: Future<Output = Done> + Send + 'static>(
    bench: &mut Bench<'_>,
    (case, interface): (&str, &'static str),
    callers: u32,
    ours: fn(Arc<Clients>, u32) -> F,
) -> Done {
    let ours = async |clients: &_| repeat(clients, callers, ours).await;
    let baseline = async |clients: &_| repeat(clients, callers, by_hand).await;
    bench.add((of_callers(case, callers), interface), empty, ours, baseline).await
}

async fn read(clients: Arc<Clients>, room: u32) -> Done {
    let key = LockKey::new("room").part(room);
    clients.locks.acquire_read(key, &LockOptions::new()).await?.release().await?;
    Ok(())
}

async fn permit(clients: Arc<Clients>, room: u32) -> Done {
    let key = LockKey::new("room").part(room);
    clients.locks.acquire_permit(key, 8, &LockOptions::new()).await?.release().await?;
    Ok(())
}

#[cache_lock(prefix = "room", key = "{room}", read, with = clients.locks)]
async fn read_in_body(clients: Arc<Clients>, room: u32) -> Done {
    Ok(())
}

#[cache_lock(prefix = "room", key = "{room}", permits = 8, with = clients.locks)]
async fn permit_in_body(clients: Arc<Clients>, room: u32) -> Done {
    Ok(())
}

async fn by_hand(clients: Arc<Clients>, room: u32) -> Done {
    let mut redis = clients.redis.clone();
    let (key, token) = (format!("raw:{room}"), new_token());

    ensure(JOIN.key(&key).arg(&token).arg(8).invoke_async(&mut redis).await?, "a share")?;
    ensure(redis::cmd("ZREM").arg(&key).arg(&token).query_async(&mut redis).await?, "a release")
}
