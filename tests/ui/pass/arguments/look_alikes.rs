//! Correct code that resembles a refused mistake, and the remedies that the errors name.

use std::{collections::HashMap, net::TcpStream, sync::Mutex};

use cache_lock::{LockError, LockManager, cache_lock};

type Key = Result<String, LockError>;

#[cache_lock(prefix = "stock", timeout = 2000, expire = 1000, bind = lock)]
async fn short_form() -> Key {
    Ok(lock.key().to_string())
}

#[cache_lock(prefix = "times", timeout = 0, hold_at_least = 0, max_hold = "2m 30s")]
async fn without_units() -> Result<(), LockError> {
    Ok(())
}

#[cache_lock(prefix = "socket")]
async fn no_stream() -> Result<(Option<TcpStream>, std::io::Cursor<[u8; 1]>), LockError> {
    Ok((None, std::io::Cursor::new([1])))
}

#[cache_lock(prefix = "generic", key = "")]
async fn any_value<T>(value: T) -> Result<Vec<Option<T>>, LockError> {
    Ok(vec![Some(value)])
}

#[cache_lock(prefix = "stock", key = "item:{item}", bind = lock)]
async fn word_beside_a_placeholder(item: u64) -> Key {
    Ok(lock.key().to_string())
}

#[cache_lock(prefix = "stock", key = "items", bind = lock)]
async fn similar_word(_item: u64) -> Key {
    Ok(lock.key().to_string())
}

#[cache_lock(prefix = "invoices", key = "", skip_if_locked, bind = lock)]
async fn one_job(_batch: u64) -> Result<Option<String>, LockError> {
    Ok(Some(lock.key().to_string()))
}

struct Order {
    lines: Mutex<HashMap<u64, u32>>,
    seats: Vec<(u64, u32)>,
}

impl Order {
    #[cache_lock(prefix = "orders", skip_if_locked, hold_at_least = "1m")]
    async fn only_self(&self) -> Result<Option<()>, LockError> {
        Ok(Some(()))
    }

    /// The future is `Send` only if the mutex guard ends before the wait.
    #[cache_lock(prefix = "item", keys = self.lines.lock().unwrap().keys(), bind = set)]
    async fn keys_of_a_map(&self) -> Result<bool, LockError> {
        Ok(set.guard("item:1").is_some())
    }

    #[cache_lock(prefix = "seat", keys = &self.seats, bind = set)]
    async fn pairs(&self) -> Result<bool, LockError> {
        Ok(set.guard("seat:3:7").is_some())
    }
}

struct PgConnection(i64);

#[cache_lock(prefix = "wallet", key = "{id}", bind = lock)]
async fn fenced(tx: &mut PgConnection, id: u64) -> Result<(), LockError> {
    tx.0 = lock.token().as_i64();
    Ok(())
}

fn is_send<F: Send>(future: F) -> F {
    future
}

struct Index;

#[cache_lock(prefix = "job", key = "rebuild-index", bind = lock)]
async fn handle_in_a_longer_text(index: &Index) -> Result<String, LockError> {
    let Index = index;
    Ok(lock.key().to_string())
}

async fn check() {
    assert_eq!(handle_in_a_longer_text(&Index).await.unwrap(), "job:rebuild-index");
    assert_eq!(short_form().await.unwrap(), "stock");
    without_units().await.unwrap();
    assert!(no_stream().await.unwrap().0.is_none());
    assert_eq!(any_value(1).await.unwrap(), [Some(1)]);
    assert_eq!(word_beside_a_placeholder(7).await.unwrap(), "stock:item:7");
    assert_eq!(similar_word(7).await.unwrap(), "stock:items");
    assert_eq!(one_job(7).await.unwrap().unwrap(), "invoices");

    let order = Order { lines: Mutex::new(HashMap::from([(1, 2)])), seats: vec![(3, 7)] };
    assert!(order.only_self().await.unwrap().is_some());
    assert!(is_send(order.keys_of_a_map()).await.unwrap());
    assert!(order.pairs().await.unwrap());

    let mut connection = PgConnection(0);
    fenced(&mut connection, 7).await.unwrap();
    assert!(connection.0 > 0);
}

#[tokio::main(flavor = "current_thread")]
pub async fn main() {
    LockManager::in_memory().scope(check()).await;
}
