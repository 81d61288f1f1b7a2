use cache_lock::{LockError, LockManager, cache_lock};

macro_rules! locked {
    ($name:ident, $arg:ident: $type:ty, $key:literal, $lock:ident) => {
        #[cache_lock(prefix = "macro", key = $key, bind = $lock)]
        async fn $name($arg: $type, extra: u64) -> Result<String, LockError> {
            Ok(format!("{}:{}:{extra}", $lock.key(), $arg))
        }
    };
}

locked!(by_id, id: u64, "{id}", lock);
locked!(by_name, name: &str, "name/{name}", guard);

macro_rules! priced {
    ($name:ident, $price:expr, $is_free:expr, $wait:expr, $text:ty) => {
        #[cache_lock(prefix = "price", key = "", when = !$is_free, timeout = $wait, bind = lock)]
        async fn $name(note: $text) -> Result<(bool, i32, String, Vec<$text>), LockError> {
            let total = $price * 3;
            let text = format!("{} {} {}", 1000 - $price, $price.pow(2), -$price);
            Ok((lock.is_some(), total, text, vec![note]))
        }
    };
}

const IS_GIFT: bool = true;
const IS_APPROVED: bool = false;

priced!(sum, 100_i32 + 20, IS_GIFT && IS_APPROVED, "2s", &str);

async fn check() {
    let expected = (true, 360, "880 14400 -120".to_owned(), vec!["a"]);
    assert_eq!(sum("a").await.unwrap(), expected);

    assert_eq!(by_id(1, 2).await.unwrap(), "macro:1:1:2");
    assert_eq!(by_name("a", 2).await.unwrap(), "macro:name/a:a:2");
}

#[tokio::main(flavor = "current_thread")]
pub async fn main() {
    LockManager::in_memory().scope(check()).await;
}
