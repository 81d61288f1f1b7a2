//! A program with its own Redis client over TLS. `scripts/test-fresh.sh` builds it beside the
//! latest MongoDB driver.

use std::env;

use anyhow::Result;
use cache_lock::{LockManager, cache_lock};
use redis::{AsyncCommands, AsyncConnectionConfig, Client};

struct Visits {
    redis: Client,
}

impl Visits {
    #[cache_lock(prefix = "visit", key = "{page}", timeout = "60s", expire = "60s")]
    async fn count(&self, page: &str) -> Result<u64> {
        let patient =
            AsyncConnectionConfig::new().set_connection_timeout(None).set_response_timeout(None);
        let mut connection =
            self.redis.get_multiplexed_async_connection_with_config(&patient).await?;

        Ok(connection.incr(page, 1).await?)
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    if env::var_os("INSTALL_PROVIDER").is_some() {
        rustls::crypto::aws_lc_rs::default_provider().install_default().expect("none is installed");
    }

    let url = env::var("REDIS_URL")?;
    LockManager::connect(&url).await?.install()?;

    let visits = Visits { redis: Client::open(url)? };
    println!("{}", visits.count("home").await?);
    Ok(())
}
