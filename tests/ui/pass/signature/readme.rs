//! The first listing of the README.

use cache_lock::{LockManager, cache_lock};

type Error = Box<dyn std::error::Error + Send + Sync>;

#[cache_lock(prefix = "report", key = "{day}", timeout = "20s", expire = "10s")]
async fn publish_report(day: u32) -> Result<(), Error> {
    render_and_upload(day).await
}

async fn render_and_upload(day: u32) -> Result<(), Error> {
    let holder = LockManager::current()?.holder(format!("report:{day}")).await?;
    holder.map(drop).ok_or("the lock is free".into())
}

pub fn main() {
    let _entered = LockManager::in_memory().enter();
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();

    runtime.block_on(publish_report(7)).unwrap();
}
