#![allow(deprecated)]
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

pub struct ClientSession(i64);

#[cache_lock(prefix = "wallet", key = "{id}")]
async fn in_a_session(session: &mut ClientSession, id: i64) -> Result<(), LockError> {
    session.0 += 1;
    Ok(())
}

#[cache_lock(prefix = "wallet", key = "{id}")]
async fn returned(db: &mut PgConnection, id: i64) -> Result<Transaction<'_>, LockError> {
    Ok(Transaction(db))
}

#[cache_lock(prefix = "wallet", key = "{id}", bind = _lock)]
async fn not_fenced(tx: &mut PgConnection, id: i64) -> Result<(), LockError> {
    tx.0 += 1;
    Ok(())
}

fn main() {}
