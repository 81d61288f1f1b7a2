//! Hits on recorded values.

use std::{sync::Arc, time::Duration};

use cache_lock::{LockKey, SingleFlight, single_flight::Recorded};
use serde::{Deserialize, Serialize};

use super::{Bench, Clients, Done, ensure, of_callers, repeat};

const PAGES: SingleFlight<Recorded> = SingleFlight::new().record(Duration::from_secs(3600));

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
struct Line {
    id: u32,
    text: String,
}

const LINE_BYTES: usize = 100;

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
    Ok(())
}

async fn record(clients: &Clients, lines: usize, pages: u32) -> Done {
    let value = vec![Line { id: 123_456, text: "x".repeat(76) }; lines];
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
