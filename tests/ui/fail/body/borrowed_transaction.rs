#![deny(deprecated)]
use cache_lock::{LockError, cache_lock};

pub struct PgConnection(i64);

#[cache_lock(prefix = "wallet", key = "{id}")]
async fn add(tx: &mut PgConnection, id: i64) -> Result<(), LockError> {
    tx.0 += 1;
    Ok(())
}

pub struct Transaction<'a>(&'a mut PgConnection);

#[async_trait::async_trait]
trait Wallets {
    #[cache_lock(prefix = "wallet", key = "{id}")]
    async fn add(&self, db: &mut Transaction<'_>, id: i64) -> Result<(), LockError> {
        db.0.0 += 1;
        Ok(())
    }
}

fn main() {}
