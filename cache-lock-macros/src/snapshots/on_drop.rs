#[cache_lock(prefix = "order", key = "{id}", on_drop = "finish", bind = lock)]
async fn pay(id: u64) -> Result<i64, Error> {
    charge(id, lock.token()).await
}
