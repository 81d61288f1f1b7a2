use cache_lock::{BlockingGuard, LockError, LockManager, cache_lock};

use std::{num::ParseIntError, sync::Arc};

#[derive(Debug)]
pub enum Error {
    Lock,
    Parse,
}

impl From<LockError> for Error {
    fn from(_: LockError) -> Self {
        Self::Lock
    }
}

impl From<ParseIntError> for Error {
    fn from(_: ParseIntError) -> Self {
        Self::Parse
    }
}

#[cache_lock(prefix = "text", key = "{text}")]
fn parse(text: &str) -> Result<u64, Error> {
    if text.is_empty() {
        return Ok(0);
    }
    Ok(text.parse::<u64>()? + 1)
}

#[cache_lock(prefix = "words", key = "{index}")]
fn word<'a>(words: &'a [String], index: usize, _unused: &str) -> Result<&'a str, Error> {
    Ok(&words[index])
}

#[cache_lock(prefix = "pair")]
fn pattern(#[lock_key] (id, _): (u64, String), mut count: u64) -> Result<u64, Error> {
    count += id;
    Ok(count)
}

#[cache_lock(prefix = "generic", key = "")]
fn generic<T: Clone, F: FnOnce(T) -> T>(
    value: &T,
    change: F,
) -> Result<impl Iterator<Item = T>, Error> {
    Ok(std::iter::once(change(value.clone())))
}

#[cache_lock(
    prefix = "every",
    key = "{id}",
    timeout = "250ms",
    expire = "10s",
    max_hold = "1m",
    bind = lock,
    or_else = |error| format!("{id}: {error}"),
    on_lost = "finish",
    release = "background",
    retain = "50ms",
    when = id > 0,
    with = locks
)]
fn every(id: u64, locks: &LockManager) -> String {
    lock.map_or_else(String::new, key_of)
}

fn key_of(lock: &BlockingGuard) -> String {
    lock.key().to_string()
}

#[cache_lock(prefix = "skip", skip_if_locked)]
fn skip() -> Result<Option<u64>, Error> {
    Ok(Some(1))
}

#[cache_lock(prefix = "unit", or_else = drop)]
fn unit() {}

#[derive(Clone, Default)]
pub struct Account {
    name: String,
    balance: u64,
}

impl Account {
    #[cache_lock(prefix = "account", key = "{self.name}", bind = lock)]
    fn balance(&self) -> Result<u64, LockError> {
        assert!(lock.token().as_i64() > 0);
        Ok(self.balance)
    }

    #[cache_lock(prefix = "account", key = "{self.name}")]
    fn pay_in(&mut self, amount: u64) -> Result<&mut Self, LockError> {
        self.balance += amount;
        Ok(self)
    }

    #[cache_lock(prefix = "account", key = "{self.name}")]
    fn close(mut self) -> Result<u64, LockError> {
        Ok(std::mem::take(&mut self.balance))
    }

    #[cache_lock(prefix = "account", key = "{self.name}")]
    fn shared(self: Arc<Self>) -> Result<String, LockError> {
        Ok(self.name.clone())
    }
}

fn check(locks: &LockManager) {
    assert_eq!(parse("").unwrap(), 0);
    assert_eq!(parse("1").unwrap(), 2);
    assert!(matches!(parse("one"), Err(Error::Parse)));
    assert_eq!(word(&["a".to_owned()], 0, "").unwrap(), "a");
    assert_eq!(pattern((1, String::new()), 2).unwrap(), 3);
    assert_eq!(generic(&1, |one| one + 1).unwrap().next(), Some(2));
    assert_eq!(every(0, locks), "");
    assert_eq!(every(7, locks), "every:7");
    assert_eq!(skip().unwrap(), Some(1));
    unit();
    let mut account = Account { name: "a".to_owned(), balance: 1 };
    account.pay_in(2).unwrap();
    assert_eq!(account.balance().unwrap(), 3);
    assert_eq!(Arc::new(account.clone()).shared().unwrap(), "a");
    assert_eq!(account.close().unwrap(), 3);
}

pub fn main() {
    let locks = LockManager::in_memory();
    locks.blocking().scope(|| check(&locks));
}
