//! `exact_key`.

use std::assert_matches;

use super::*;

struct Request(&'static str);

impl Request {
    fn host(&self) -> &str {
        self.0
    }
}

struct Service {
    locks: LockManager,
    name: String,
}

type Key = Result<String, LockError>;

impl Service {
    #[cache_lock(exact_key = format!("{}:mutex", request.host()), with = self.locks, bind = lock)]
    async fn by_getter(&self, request: &Request) -> Key {
        Ok(lock.key().to_string())
    }

    #[deny(unused_variables)]
    #[cache_lock(exact_key = format!("JOB_{id:03}"), with = self.locks, read, bind = lock)]
    async fn reader<T: std::fmt::Display>(&self, id: T) -> Key {
        Ok(lock.key().to_string())
    }

    #[cache_lock(exact_key = self.name, with = self.locks, permits = 2, bind = lock)]
    async fn permit(&self) -> Key {
        Ok(lock.key().to_string())
    }

    #[cache_lock(exact_key = name, with = self.locks, on_drop = "finish", fair, bind = _lock)]
    async fn finishing(self: Arc<Self>, name: String) -> Key {
        self.reentrant(&LockKey::new(&name)).await
    }

    #[cache_lock(exact_key = key, with = self.locks, reentrant, bind = lock)]
    async fn reentrant(&self, key: &LockKey) -> Key {
        Ok(lock.key().to_string())
    }

    #[cache_lock(exact_key = &self.name, with = self.locks, on_lost = "finish", bind = lock)]
    fn blocking(&self) -> Key {
        Ok(lock.key().to_string())
    }
}

fn service() -> Arc<Service> {
    Arc::new(Service { locks: LockManager::in_memory(), name: "{eu}:50%".to_owned() })
}

#[tokio::test]
async fn each_kind_of_lock_takes_the_key_as_it_is() -> Result<(), LockError> {
    let service = service();

    assert_eq!(service.by_getter(&Request("a.example:443")).await?, "a.example:443:mutex");
    assert_eq!(service.reader(7).await?, "JOB_007");
    assert_eq!(service.permit().await?, "{eu}:50%");
    assert_eq!(service.finishing("shop_17_pay_9".to_owned()).await?, "shop_17_pay_9");
    Ok(())
}

#[test]
fn plain_function_takes_the_key_as_it_is() {
    assert_eq!(service().blocking().expect("it is free"), "{eu}:50%");
}

#[tokio::test]
async fn invalid_key_is_an_error() {
    for key in [String::new(), "a{".to_owned(), "{a}:fence".to_owned(), "x".repeat(20_000)] {
        let result = service().finishing(key).await;
        assert_matches!(result, Err(LockError::InvalidKey { .. }));
    }
}
