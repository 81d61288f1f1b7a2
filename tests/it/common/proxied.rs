//! Managers that reach their server through a proxy.

use cache_lock::LockManager;
use test_support::{Proxy, RedisServer};

pub(crate) async fn connect_through(server: &RedisServer, proxy: &Proxy) -> LockManager {
    LockManager::connect(&server.url_through(proxy.port())).await.expect("the server runs")
}

/// Starts a server and a proxy, and connects a manager.
pub(crate) async fn behind_proxy() -> (RedisServer, Proxy, LockManager) {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port());
    let locks = connect_through(&server, &proxy).await;

    (server, proxy, locks)
}
