use std::sync::{
    Arc, Mutex,
    atomic::{AtomicUsize, Ordering::SeqCst},
};

use async_trait::async_trait;
use cache_lock::{LockError, LockKey, LockManager, cache_lock};

type Key = Result<String, LockError>;

mod private {
    pub struct Request<T>(T);

    impl<T> Request<T> {
        pub fn new(message: T) -> Self {
            Self(message)
        }

        pub fn get_ref(&self) -> &T {
            &self.0
        }

        pub fn into_inner(self) -> T {
            self.0
        }
    }
}

use private::Request;

pub struct Booking {
    event_id: String,
}

#[cache_lock(prefix = "event", key = "{request.get_ref().event_id}", bind = lock)]
async fn book(request: Request<Booking>) -> Key {
    drop(request.into_inner());
    Ok(lock.key().to_string())
}

#[cache_lock(prefix = "user", key = "{email.trim().to_lowercase()}-{ids.len()}", bind = lock)]
async fn sign_up(email: &str, ids: &mut Vec<u64>) -> Key {
    ids.push(1);
    Ok(lock.key().to_string())
}

#[derive(Default)]
pub struct Order {
    calls: AtomicUsize,
    owner: Mutex<Owner>,
}

#[derive(Default)]
pub struct Owner {
    id: u64,
}

impl Order {
    fn id(&self) -> usize {
        self.calls.fetch_add(1, SeqCst)
    }

    fn r#type(&self) -> String {
        format!("a:{}", self.calls.load(SeqCst))
    }

    /// The future is `Send` only if the mutex guard ends before the wait.
    #[cache_lock(prefix = "owner", key = "{self.owner.lock().unwrap().id}:{self.type()}", bind = lock)]
    async fn transfer(&self) -> Key {
        self.owner.try_lock().unwrap().id += 1;
        Ok(lock.key().to_string())
    }

    #[cache_lock(prefix = "order", key = "{self.id()}", on_drop = "finish", bind = lock)]
    async fn finish(self: Arc<Self>) -> Key {
        Ok(lock.key().to_string())
    }

    #[cache_lock(prefix = "order", key = "{self.id()}", combine = items, bind = lock)]
    async fn group(
        #[lock_shared] self: Arc<Self>,
        items: Vec<()>,
    ) -> Result<Vec<String>, LockError> {
        Ok(vec![lock.key().to_string(); items.len()])
    }
}

#[cache_lock(prefix = "order", bind = lock)]
async fn pay(#[lock_key(id())] order: &Order) -> Key {
    Ok(lock.key().to_string())
}

#[cache_lock(prefix = "order", key = "{order.id()}", on_lost = "finish", bind = lock, with = locks)]
fn blocking(locks: &LockManager, order: &Order) -> Key {
    Ok(lock.key().to_string())
}

#[cache_lock(prefix = "order", key = "{order.id()}:{name.len()}", bind = lock)]
async fn pattern((order, name): (&Order, String)) -> Key {
    Ok(lock.key().to_string())
}

#[async_trait]
trait Orders {
    async fn place(&self, request: Request<u64>) -> Key;
}

#[async_trait]
impl Orders for Order {
    #[cache_lock(prefix = "order", key = "{self.id()}:{request.get_ref()}", bind = lock)]
    async fn place(&self, request: Request<u64>) -> Key {
        Ok(lock.key().to_string())
    }
}

/// The remedy for a call that a placeholder cannot make.
#[cache_lock(exact_key = LockKey::new("event").part(name.replace('_', ":")), bind = lock)]
async fn computed(name: &str) -> Key {
    Ok(lock.key().to_string())
}

struct Invoice(u64);

impl Invoice {
    fn number(&self) -> u64 {
        self.0
    }
}

/// Its method matches `&&Invoice` before the type's own method does.
trait Numbered {
    fn number(&self) -> String;
}

impl Numbered for &Invoice {
    fn number(&self) -> String {
        format!("invoice-{}", self.0)
    }
}

#[cache_lock(prefix = "invoice", key = "{invoice.number()}", bind = lock)]
async fn borrowed(invoice: &Invoice) -> Key {
    assert_eq!(lock.key().as_str(), format!("invoice:{}", invoice.number()));
    Ok(lock.key().to_string())
}

#[cache_lock(prefix = "invoice", bind = lock)]
async fn marked(#[lock_key(number())] invoice: &Invoice) -> Key {
    Ok(lock.key().to_string())
}

/// The upgrade step that keeps a key of the trait's method.
#[cache_lock(exact_key = LockKey::new("invoice").part(Numbered::number(&invoice)), bind = lock)]
async fn by_the_trait(invoice: &Invoice) -> Key {
    Ok(lock.key().to_string())
}

fn is_send<F: Send>(future: F) -> F {
    future
}

async fn check(locks: LockManager) {
    let request = Request::new(Booking { event_id: "shop:17".to_owned() });
    assert_eq!(book(request).await.unwrap(), "event:shop%3A17");
    assert_eq!(computed("shop_17").await.unwrap(), "event:shop%3A17");
    assert_eq!(sign_up(" Ann-B@X ", &mut vec![7]).await.unwrap(), "user:ann%2Db@x-1");

    assert_eq!(borrowed(&Invoice(7)).await.unwrap(), "invoice:7");
    assert_eq!(marked(&Invoice(7)).await.unwrap(), "invoice:7");
    assert_eq!(by_the_trait(&Invoice(7)).await.unwrap(), "invoice:invoice-7");

    let order = Arc::new(Order::default());
    assert_eq!(is_send(order.transfer()).await.unwrap(), "owner:0:a%3A0");

    // Each of these keys has the number of earlier calls of `id`.
    assert_eq!(pay(&order).await.unwrap(), "order:0");
    assert_eq!(Arc::clone(&order).finish().await.unwrap(), "order:1");
    assert_eq!(Arc::clone(&order).group(vec![()]).await.unwrap(), ["order:2"]);
    assert_eq!(pattern((&order, "Ann".to_owned())).await.unwrap(), "order:3:3");
    assert_eq!(order.place(Request::new(9)).await.unwrap(), "order:4:9");

    let shared = Arc::clone(&order);
    let plain = tokio::task::spawn_blocking(move || blocking(&locks, &shared));
    assert_eq!(plain.await.unwrap().unwrap(), "order:5");
    assert_eq!(order.calls.load(SeqCst), 6);
}

#[tokio::main(flavor = "current_thread")]
pub async fn main() {
    let locks = LockManager::in_memory();
    locks.scope(check(locks.clone())).await;
}
