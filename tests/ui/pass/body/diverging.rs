use cache_lock::{LockError, LockManager, cache_lock};

#[cache_lock(prefix = "diverging", key = "{id}")]
async fn panics(id: u64) -> Result<u64, LockError> {
    panic!("no {id}")
}

#[cache_lock(prefix = "unit", or_else = ignore)]
async fn nothing() {}

fn ignore(error: LockError) {
    drop(error);
}

#[expect(clippy::needless_pass_by_value, reason = "`or_else` passes it so")]
fn die(error: LockError) -> ! {
    panic!("{error}")
}

#[deny(unreachable_code)]
#[cache_lock(prefix = "die", or_else = die)]
async fn or_die() -> u8 {
    1
}

#[deny(unreachable_code)]
#[cache_lock(prefix = "die", on_drop = "finish", or_else = die)]
async fn finish_or_die() -> impl Into<u8> + Send {
    2_u8
}

async fn check() {
    assert_eq!((or_die().await, finish_or_die().await.into()), (1, 2));
    nothing().await;
    let failed = tokio::spawn(async { LockManager::in_memory().scope(panics(1)).await });
    assert!(failed.await.unwrap_err().is_panic());
}

#[tokio::main(flavor = "current_thread")]
pub async fn main() {
    LockManager::in_memory().scope(check()).await;
}
