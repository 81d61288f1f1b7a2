//! The double click of `docs/web-recipes.md`.

use axum::{extract::Path, http::StatusCode};
use cache_lock::{LockError, cache_lock};

use crate::Error;

/// Returns `None` if this user has clicked on this item within the last second.
#[cache_lock(
    prefix = "click",
    key = "{user}:{item}",
    skip_if_locked,
    hold_at_least = "1s",
    expire = "1s"
)]
async fn first_click(user: u64, item: i32) -> Result<Option<()>, LockError> {
    Ok(Some(()))
}

async fn order(Path((user, item)): Path<(u64, i32)>) -> Result<StatusCode, Error> {
    if first_click(user, item).await?.is_none() {
        return Ok(StatusCode::TOO_MANY_REQUESTS);
    }

    buy(user, item).await?;
    Ok(StatusCode::OK)
}

#[cache_lock(prefix = "stock", key = "{item}", timeout = 0)]
async fn buy(_user: u64, item: i32) -> Result<(), LockError> {
    Ok(())
}

mod checks {
    use std::time::Duration;

    use axum::response::{IntoResponse as _, Response};
    use cache_lock::{LockManager, LockOptions, MemoryStore, testing::use_tokio_clock};
    use futures_util::future::join_all;
    use tokio::time::sleep;

    use super::*;

    fn two_processes() -> [LockManager; 2] {
        let store = MemoryStore::new();
        [(); 2].map(|()| LockManager::builder().in_memory(store.clone()).expect("it is valid"))
    }

    async fn click(locks: &LockManager, user: u64) -> Response {
        locks.scope(order(Path((user, 7)))).await.into_response()
    }

    #[tokio::test(start_paused = true)]
    async fn one_click_of_each_user_counts() {
        let _clock = use_tokio_clock();
        let processes = two_processes();

        for user in [1, 2] {
            let clicks = (0..20_u32).map(async |number| {
                sleep(Duration::from_millis(40) * (number / 4)).await;
                click(&processes[number as usize % 2], user).await.status().as_u16()
            });

            let mut statuses = join_all(clicks).await;
            statuses.sort_unstable();
            assert_eq!(statuses, [&[200], &[429; 19][..]].concat());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn retry_after_a_busy_stock_is_no_double_click() {
        let _clock = use_tokio_clock();
        let [here, there] = two_processes();

        let stock = there.acquire("stock:7", &LockOptions::new()).await.expect("it is free");
        let refusal = click(&here, 1).await;
        assert_eq!(refusal.status(), 503);
        stock.release().await.expect("it is held");

        let seconds = refusal.headers()["retry-after"].to_str().expect("it is text").parse();
        sleep(Duration::from_secs(seconds.expect("it is a number"))).await;
        assert_eq!(click(&there, 1).await.status(), 200);
    }
}
