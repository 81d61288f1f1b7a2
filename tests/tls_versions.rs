//! A binary of its own: `scripts/test.sh` also builds it with no other feature than `tls`. Beside `mongodb`, rustls has
//! features that this crate does not ask for.

use cache_lock::{LockManager, LockOptions, TlsConfig};
use test_support::RedisServer;

#[tokio::test]
async fn server_may_speak_tls_1_2_or_1_3_alone() {
    for version in ["TLSv1.2", "TLSv1.3"] {
        let server = RedisServer::builder().tls().config("tls-protocols", version).start();
        let authority = std::fs::read(server.ca_certificate()).expect("it was generated");
        let builder = LockManager::builder().tls(TlsConfig::new().root_certificate(authority));
        let locks = builder.connect(&server.tls_url()).await.expect(version);
        locks.run("room", &LockOptions::new(), async |_| ()).await.expect(version);
    }
}
