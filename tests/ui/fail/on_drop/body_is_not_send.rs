use cache_lock::{LockError, cache_lock};

#[cache_lock(prefix = "order", key = "{id}", on_drop = "finish")]
async fn pay(id: u8) -> Result<u8, LockError> {
    let local = std::rc::Rc::new(id);
    std::future::ready(()).await;
    Ok(*local)
}

fn main() {}
