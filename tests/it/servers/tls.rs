//! TLS, with the certificates of a private authority.

use std::{fs, path::Path, process::Command};

use cache_lock::{BackendErrorKind, LockError, LockManager, TlsConfig};
use test_support::RedisServer;

use crate::common::chain::assert_no_repeated_message;
use crate::common::store::ONCE;

fn read(path: impl AsRef<Path>) -> Vec<u8> {
    fs::read(path).expect("it was generated")
}

async fn connect(server: &RedisServer, tls: TlsConfig) -> Result<LockManager, LockError> {
    LockManager::builder().tls(tls).connect(&server.tls_url()).await
}

fn trusting(server: &RedisServer) -> TlsConfig {
    TlsConfig::new().root_certificate(read(server.ca_certificate()))
}

/// A certificate and its key, signed by the server's authority.
fn client_certificate(server: &RedisServer) -> (Vec<u8>, Vec<u8>) {
    let generate = "openssl req -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes \
         -keyout client.key -out client.csr -subj /CN=client && \
         printf 'extendedKeyUsage = clientAuth' > client.ext && \
         openssl x509 -req -in client.csr -out client.crt -days 2 -extfile client.ext \
         -CA ca.crt -CAkey ca.key -set_serial 2";
    let authority = server.ca_certificate();
    let dir = authority.parent().expect("a directory");
    let output = Command::new("sh").args(["-c", generate]).current_dir(dir).output();
    let output = output.expect("there is a shell");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    (read(dir.join("client.crt")), read(dir.join("client.key")))
}

#[tokio::test]
async fn own_root_certificate_is_trusted() {
    let server = RedisServer::builder().tls().password("word").start();
    let locks = connect(&server, trusting(&server)).await.expect("the certificate is trusted");
    locks.run("room", &ONCE, async |_| ()).await.expect("it works");
    let debug = format!("{locks:?}");
    assert!(debug.contains("rediss://") && !debug.contains("word"), "{debug}");
}

#[tokio::test]
async fn byte_order_marks_in_a_bundle_are_ignored() {
    let (server, other) =
        (RedisServer::builder().tls().start(), RedisServer::builder().tls().start());
    let marked = |server: &RedisServer| ["\u{feff}".into(), read(server.ca_certificate())].concat();
    let bundle = TlsConfig::new().root_certificate([marked(&other), marked(&server)].concat());
    for server in [&server, &other] {
        connect(server, bundle.clone()).await.expect("the certificate is trusted");
    }
}

#[tokio::test]
async fn foreign_root_certificate_is_refused() {
    let (server, other) =
        (RedisServer::builder().tls().start(), RedisServer::builder().tls().start());
    for tls in [trusting(&other), TlsConfig::new()] {
        let error = connect(&server, tls).await.expect_err("the authority is unknown");
        let LockError::Connect { source, .. } = &error else { panic!("{error:?}") };
        assert_eq!(source.kind(), BackendErrorKind::Configuration, "{error}");
        assert_no_repeated_message(&error);
        assert!(error.to_string().contains("certificate"), "{error}");
        assert!(!error.is_retryable(), "{error}");
    }
}

#[tokio::test]
async fn client_certificate_is_shown() {
    let server = RedisServer::builder().tls().config("tls-auth-clients", "yes").start();
    let (certificate, key) = client_certificate(&server);
    let tls = trusting(&server).client_certificate(certificate, key);
    let debug = format!("{tls:?}");
    assert!(!debug.contains("BEGIN") && !debug.contains('['), "{debug}");
    let locks = connect(&server, tls).await.expect("both know each other");
    locks.run("room", &ONCE, async |_| ()).await.expect("it works");

    let error = connect(&server, trusting(&server)).await.expect_err("it shows no certificate");
    let LockError::Connect { source, .. } = &error else { panic!("{error:?}") };
    assert_eq!(source.kind(), BackendErrorKind::Configuration, "{error}");
    assert_no_repeated_message(&error);
    assert!(error.to_string().to_lowercase().contains("certificate"), "{error}");
}

#[tokio::test]
async fn invalid_certificate_is_configuration_error() {
    let server = RedisServer::builder().tls().start();
    for tls in [
        TlsConfig::new().root_certificate("nonsense"),
        trusting(&server).client_certificate("nonsense", "nonsense"),
    ] {
        let error = connect(&server, tls).await.expect_err("they are none");
        let LockError::Connect { source, .. } = &error else { panic!("{error:?}") };
        assert_eq!(source.kind(), BackendErrorKind::Configuration, "{error}");
        assert_no_repeated_message(&error);
    }
}

#[tokio::test]
async fn certificate_may_have_another_name() {
    let server = RedisServer::builder().tls().start();
    let tls = trusting(&server).server_name("localhost");
    let locks = connect(&server, tls).await.expect("the certificate is for localhost");
    locks.run("room", &ONCE, async |_| ()).await.expect("it works");

    let tls = trusting(&server).server_name("example.org");
    let error = connect(&server, tls).await.expect_err("it is for another server");
    assert!(error.to_string().contains("certificate") && !error.is_retryable(), "{error}");
}

#[tokio::test]
async fn any_certificate_is_accepted_on_demand() {
    let server = RedisServer::builder().tls().start();
    let tls = TlsConfig::new().danger_accept_any_certificate();
    let locks = connect(&server, tls).await.expect("nothing is checked");
    locks.run("room", &ONCE, async |_| ()).await.expect("it works");
}

/// The authorities of both come in one bundle.
#[tokio::test]
async fn sentinel_and_its_primary_have_certificates() {
    let server = RedisServer::builder().tls().start();
    let sentinel = RedisServer::builder().tls().sentinel_of(&server, 1).start();
    let bundle = [read(server.ca_certificate()), read(sentinel.ca_certificate())].concat();
    let url = sentinel.tls_url().replace("rediss://", "rediss-sentinel://");
    let tls = TlsConfig::new().root_certificate(bundle);
    let url = format!("{url}?sentinelServiceName=main");
    let locks = LockManager::builder().tls(tls).connect(&url).await.expect("both are trusted");
    locks.run("room", &ONCE, async |_| ()).await.expect("it works");
}

#[tokio::test]
async fn clear_text_url_of_a_tls_port_suggests_rediss() {
    let server = RedisServer::builder().tls().start();
    let url = server.tls_url().replace("rediss://", "redis://");
    let eager = LockManager::connect(&url).await.expect_err("the port expects TLS");
    let locks = LockManager::builder().connect_lazy(&url).expect("a URL");
    let lazy = locks.try_lock("room").await.expect_err("the port expects TLS");
    for message in [eager, lazy].map(|error| error.to_string()) {
        assert!(message.contains("`rediss://`") && !message.contains("proxy"), "{message}");
    }
}
