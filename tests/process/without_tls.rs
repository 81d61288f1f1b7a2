//! A build without TLS refuses a TLS address. This is a separate binary so that it is quick to build
//! without the TLS features, which `scripts/test.sh --all` enables.
#![cfg(not(feature = "tls-no-provider"))]

use cache_lock::LockManager;
use redis::{ConnectionAddr, IntoConnectionInfo as _};
use test_support::RedisServer;

#[tokio::test]
async fn build_without_tls_never_falls_back_to_clear_text() {
    let server = RedisServer::start();
    let (host, port) = ("127.0.0.1".to_owned(), server.port());
    let address = ConnectionAddr::TcpTls { host, port, insecure: false, tls_params: None };
    let info = address.into_connection_info().expect("the address is valid");
    let error = LockManager::builder().connect_to(&info).await.expect_err("the build has no TLS");
    assert!(error.to_string().contains("feature `tls`"), "{error}");
}
