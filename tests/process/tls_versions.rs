//! The feature `tls` alone supports TLS 1.2 and 1.3. This is a separate binary so that
//! the soak can also build it with only that feature, since `mongodb` enables features of
//! rustls that would hide a missing one.

use cache_lock::{LockManager, LockOptions, TlsConfig};
use test_support::RedisServer;

#[tokio::test]
async fn server_may_support_only_tls_1_2_or_only_tls_1_3() {
    for version in ["TLSv1.2", "TLSv1.3"] {
        let server = RedisServer::builder().tls().config("tls-protocols", version).start();
        let authority = std::fs::read(server.ca_certificate()).expect("the certificate exists");
        let builder = LockManager::builder().tls(TlsConfig::new().root_certificate(authority));
        let locks = builder.connect(&server.tls_url()).await.expect(version);
        locks.run("room", &LockOptions::new(), async |_| ()).await.expect(version);
    }
}
