use cache_lock::{LockError, cache_lock};

fn busy(_: LockError) -> u16 {
    503
}

#[cache_lock(prefix = "orders", or_else = busy)]
async fn save() -> impl std::fmt::Display {
    "saved"
}

fn main() {}
