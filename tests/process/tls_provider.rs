//! Tests the choice of the rustls provider. This is a separate binary because a process can install
//! only one. The soak also builds it with only the feature `tls-no-provider`.

use cache_lock::{BackendErrorKind, LockError, LockManager, TlsConfig};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use test_support::RedisServer;

async fn lock_on(server: &RedisServer) -> Result<(), LockError> {
    let authority = std::fs::read(server.ca_certificate()).expect("the certificate exists");
    let builder = LockManager::builder().tls(TlsConfig::new().root_certificate(authority));
    builder.connect(&server.tls_url()).await?.lock("room").await?.release().await.map(drop)
}

#[tokio::test]
async fn program_chooses_the_crypto_provider() {
    let [old, new] = ["TLSv1.2", "TLSv1.3"]
        .map(|version| RedisServer::builder().tls().config("tls-protocols", version).start());
    match lock_on(&old).await {
        Ok(()) if cfg!(feature = "tls") => {}
        Err(LockError::Connect { source, .. }) if !cfg!(feature = "tls") => {
            assert_eq!(source.kind(), BackendErrorKind::Configuration);
            assert!(source.to_string().contains("install_default"), "{source}");
        }
        result => panic!("{result:?}"),
    }

    let mut provider = aws_lc_rs::default_provider();
    provider.cipher_suites.retain(|suite| suite.tls13().is_some());
    CryptoProvider::install_default(provider).expect("the manager has installed none");
    lock_on(&new).await.expect("the program's provider has TLS 1.3");
    lock_on(&old).await.expect_err("the program's provider has no TLS 1.2");
}
