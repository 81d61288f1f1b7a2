//! Hits and misses of recorded values.

use std::{sync::Arc, time::Duration};

use cache_lock::{LockKey, SingleFlight, single_flight::Recorded};
use redis::AsyncCommands as _;
use serde::{Deserialize, Serialize};

use super::{
    Bench, Clients, Done, empty, ensure,
    locks::{RELEASE, set_if_free},
    new_token, of_callers, repeat,
};

const PAGES: SingleFlight<Recorded> = SingleFlight::new().record(Duration::from_hours(1));

/// The name of a size, its bytes, and the callers.
const CASES: [(&str, usize, u32); 9] = [
    ("200 B", 200, 1),
    ("5 KB", 5000, 1),
    ("30 KB", 30_000, 1),
    ("1 MB", 1_000_000, 1),
    ("30 KB", 30_000, 16),
    ("200 KB", 200_000, 4),
    ("5 KB", 5000, 100),
    ("200 B", 200, 64),
    ("200 B", 200, 1000),
];

/// It takes [`LINE_BYTES`] in a JSON array.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Line {
    id: u32,
    text: String,
}

const LINE_BYTES: usize = 100;

pub(super) fn lines_of(bytes: usize) -> Vec<Line> {
    vec![Line { id: 123_456, text: "x".repeat(76) }; bytes / LINE_BYTES]
}

pub(super) async fn measure(bench: &mut Bench<'_>) -> Done {
    for (size, bytes, callers) in CASES {
        let lines = bytes / LINE_BYTES;

        bench
            .add(
                (of_callers(&format!("a hit on {size}"), callers), "the manager"),
                async |clients| record(clients, lines, callers).await,
                async |clients| {
                    repeat(clients, callers, move |it, page| hit(it, page, lines)).await
                },
                async |clients| {
                    repeat(clients, callers, move |it, page| get(it, page, lines)).await
                },
            )
            .await?;
    }

    let ours = async |clients: &_| repeat(clients, 1, miss).await;
    let baseline = async |clients: &_| repeat(clients, 1, miss_by_hand).await;
    bench.add(("a miss of 200 B".to_owned(), "the manager"), empty, ours, baseline).await
}

async fn miss(clients: Arc<Clients>, _: u32) -> Done {
    let key = LockKey::new("page").part(fastrand::u64(..));
    let value =
        clients.locks.single_flight(key, &PAGES, async || Ok::<_, !>(lines_of(200))).await?;
    ensure(value.len() == 2, "a miss")
}

async fn miss_by_hand(clients: Arc<Clients>, _: u32) -> Done {
    let (mut redis, token) = (clients.redis.clone(), new_token());
    let key = format!("raw:page:{}", fastrand::u64(..));

    ensure(redis.get::<_, Option<Vec<u8>>>(&key).await?.is_none(), "a miss")?;
    ensure(set_if_free(&token).query_async(&mut redis).await?, "a lock")?;
    ensure(redis.get::<_, Option<Vec<u8>>>(&key).await?.is_none(), "a miss under the lock")?;

    let () = redis.set_ex(key, serde_json::to_vec(&lines_of(200))?, 3600).await?;
    ensure(RELEASE.key("raw:1").arg(&token).invoke_async(&mut redis).await?, "a release")
}

async fn record(clients: &Clients, lines: usize, pages: u32) -> Done {
    let value = lines_of(lines * LINE_BYTES);
    let text = serde_json::to_string(&value)?;

    for page in 0..pages {
        let compute = async || Ok::<_, !>(value.clone());
        clients.locks.single_flight(LockKey::new("page").part(page), &PAGES, compute).await?;
        redis::cmd("SET")
            .arg(format!("raw:{page}"))
            .arg(&text)
            .exec_async(&mut clients.redis.clone())
            .await?;
    }
    Ok(())
}

async fn hit(clients: Arc<Clients>, page: u32, lines: usize) -> Done {
    let missed = || async { Ok::<Vec<Line>, !>(Vec::new()) };
    let value =
        clients.locks.single_flight(LockKey::new("page").part(page), &PAGES, missed).await?;
    ensure(value.len() == lines, "a hit")
}

async fn get(clients: Arc<Clients>, page: u32, lines: usize) -> Done {
    let mut redis = clients.redis.clone();
    let text: Vec<u8> =
        redis::cmd("GET").arg(format!("raw:{page}")).query_async(&mut redis).await?;
    ensure(serde_json::from_slice::<Vec<Line>>(&text)?.len() == lines, "`GET`")
}
