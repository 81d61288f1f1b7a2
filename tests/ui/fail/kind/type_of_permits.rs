use cache_lock::{LockError, cache_lock};

struct Config {
    signed: i32,
}

impl Config {
    fn limit(&self) -> u32 {
        8
    }
}

#[cache_lock(prefix = "gateway", permits = config.signed)]
async fn charge(config: &Config) -> Result<(), LockError> {
    Ok(())
}

#[cache_lock(prefix = "gateway", permits = config.limit())]
async fn refund(config: &Config) -> Result<(), LockError> {
    Ok(())
}

fn main() {}
