use cache_lock::{LockError, LockManager, cache_lock};

#[cache_lock(prefix = "report", key = "{day}", timeout = "20s", expire = "10s")]
async fn publish_report(day: u32) -> Result<(), LockError> {
    println!("publishing day {day}");
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), LockError> {
    let url = std::env::var("REDIS_URL").unwrap_or("redis://127.0.0.1/".into());
    let locks = LockManager::builder().namespace("locks").connect(&url).await?;
    locks.install()?;

    publish_report(7).await
}
