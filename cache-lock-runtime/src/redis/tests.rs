//! Requests that find no room on their connection.

use test_support::{Direction, Fault, Proxy, RedisServer};

use super::{window::Permit, *};
use crate::protocol::messages::{AcquireRequest, Progress, RequestKind};

const EXPIRE: Duration = Duration::from_secs(60);

struct Setup {
    store: RedisStore,
    tokens: Arc<TokenSource>,
    connection: Arc<Connection>,
    /// All the room that the connection has.
    permits: Vec<Permit>,
    _inbox: Inbox,
}

impl Setup {
    async fn new(url: &str) -> Self {
        Self::with_attempt(url, Duration::from_secs(1)).await
    }

    async fn with_attempt(url: &str, attempt: Duration) -> Self {
        let (driver, tokens) = (Arc::new(Driver::new()), Arc::new(TokenSource::new()));
        driver.start(std::future::pending).expect("a thread");
        let settings = RedisSettings { attempt, ..RedisSettings::default() };
        let new = RedisStore::new(url, settings, driver, Arc::clone(&tokens));
        let (store, _inbox) = new.expect("a URL");
        let connection = store.connection(soon()).await.expect("the server runs");
        let mut permits = Vec::new();
        while let Room::Now(permit) = connection.window.enter(Lane::Acquires) {
            permits.push(permit);
        }
        Self { store, tokens, connection, permits, _inbox }
    }
}

impl Drop for Setup {
    fn drop(&mut self) {
        self.store.inner.driver.stop();
    }
}

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(30)
}

#[tokio::test]
async fn request_that_moves_to_a_connection_with_room_is_noted_as_sent() {
    let server = RedisServer::start();
    let Setup { store, tokens, connection, .. } = &Setup::new(&server.url()).await;
    let request = AcquireRequest {
        key: LockKey::from("room"),
        token: tokens.next(),
        kind: RequestKind::New,
        expire: EXPIRE,
        block: 1,
        wait: false,
    };
    let (sender, noted) = std::sync::mpsc::channel();
    let progress = {
        let (store, connection) = (store.clone(), Arc::clone(connection));
        move |progress| {
            if progress == Progress::Delayed {
                // The connection is replaced while the request waits.
                store.connections().settle(&connection, Some(&closed()));
            }
            sender.send(progress).expect("the test waits");
        }
    };
    let response = store.acquire(&request, Handle::try_current().ok().as_ref(), &progress).await;
    assert!(response.is_ok(), "{response:?}");
    assert_eq!(noted.try_iter().collect::<Vec<_>>(), [Progress::Delayed, Progress::Sent]);
}

/// An old primary that was stopped may go on as if it were the primary still.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn answer_of_an_old_primary_does_not_count() {
    let (old, new) = (RedisServer::start(), RedisServer::start());
    let sentinel = RedisServer::builder().sentinel_of(&old, 1).start();
    let url = sentinel.sentinel_url(&old.url_through(old.port()));
    let Setup { connection, .. } = &Setup::new(&url).await;
    let ping = redis::cmd("PING");
    assert!(connection.send(&ping).await.is_ok());
    sentinel.cli(&["SENTINEL", "REMOVE", "main"]);
    sentinel.cli(&["SENTINEL", "MONITOR", "main", "127.0.0.1", &new.port().to_string(), "1"]);
    test_support::wait_until("the store knows", || connection.check_primary().is_err());
    assert!(connection.send(&ping).await.is_err(), "the old one answers");
}

fn closed() -> Failure {
    let message = "the test closed it";
    Failure::Closed(BackendError::new(BackendErrorKind::Unreachable, message))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_request_that_was_not_sent_fails_as_overloaded() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port());
    let mut setup = Setup::new(&server.url_through(proxy.port())).await;
    proxy.set(Direction::Replies, Fault::Hold);
    let token = setup.tokens.next();
    let release = async |store: &RedisStore| {
        let give_up = Instant::now() + Duration::from_millis(300);
        let ended = ReleaseRequest::new(token.clone(), EXPIRE, give_up);
        let released = store.release(&LockKey::from("room"), &ended, give_up).await;
        released.expect_err("there is no answer").kind()
    };
    assert_eq!(release(&setup.store).await, BackendErrorKind::Overloaded);
    let permits = mem::take(&mut setup.permits);
    let room = std::thread::spawn(move || {
        std::thread::sleep(Duration::from_millis(50));
        drop(permits);
    });
    assert_eq!(release(&setup.store).await, BackendErrorKind::Timeout);
    room.join().expect("it ends");
    proxy.pass();
}

#[tokio::test]
async fn an_extension_whose_response_is_lost_is_given_up_long_before_its_lease_ends() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port());
    let url = server.url_through(proxy.port());
    let Setup { store, tokens, .. } = &Setup::with_attempt(&url, Duration::from_millis(50)).await;
    proxy.set(Direction::Replies, Fault::Swallow);
    let lease = [Extension { key: LockKey::from("lost"), token: tokens.next(), expire: EXPIRE }];
    let (now, mut overdue) = (Instant::now(), false);
    let hour = now + Duration::from_secs(3600);
    let extended = store.extend(&lease, now, |_| overdue = true, hour);
    // A time that a busy machine needs, and far less than the lease.
    let extended = tokio::time::timeout(Duration::from_secs(60), extended).await;
    let error = extended.expect("it is given up").expect_err("there is no response");
    assert_eq!((error.kind(), overdue), (BackendErrorKind::Timeout, true));
}
