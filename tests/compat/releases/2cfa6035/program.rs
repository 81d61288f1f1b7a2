//! A program written against release 2cfa6035. Never edit it: see ../README.md.

use std::{convert::Infallible, error::Error, path::PathBuf, time::Duration};

use cache_lock::{
    LockError, LockManager, LockOptions, ManagerGuard, SingleFlight, TlsConfig, cache_lock,
};
use test_support::RedisServer;

type Failure = Box<dyn Error + Send + Sync>;

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const PATIENT: LockOptions = LockOptions::new().timeout(MINUTE).expire(HOUR);

#[cache_lock(prefix = "room", key = "{room}", bind = lock)]
async fn reserve(room: u32) -> Result<String, LockError> {
    Ok(lock.key().to_string())
}

#[tokio::test]
async fn entered_manager_reaches_spawned_tasks() -> Result<(), Failure> {
    let locks = LockManager::in_memory();
    let _guard: ManagerGuard = locks.enter();

    assert_eq!(tokio::spawn(reserve(7)).await??, "room:7");
    assert_eq!(locks.stats().acquired, 1);
    Ok(())
}

#[tokio::test]
async fn tls_reads_its_certificates_from_files() -> Result<(), Failure> {
    let server = RedisServer::builder().tls().start();
    let authority: PathBuf = server.ca_certificate();
    let certificate = authority.with_file_name("server.crt");
    let key = authority.with_file_name("server.key");

    let tls = TlsConfig::new()
        .root_certificate_file(&authority)
        .client_certificate_files(certificate, key)
        .server_name("localhost");
    let builder = LockManager::builder().attempt_timeout(MINUTE).tls(tls);
    let locks = builder.connect(&server.tls_url()).await?;

    let _guard = locks.acquire("room:7", &PATIENT).await?;
    assert_eq!(server.cli(&["EXISTS", "room:7"]), "1");
    Ok(())
}

#[tokio::test]
async fn flight_returns_the_stored_value_of_its_version() -> Result<(), Failure> {
    let server = RedisServer::start();
    let locks = LockManager::builder().attempt_timeout(MINUTE).connect(&server.url()).await?;
    server.cli(&["SET", "payment:{payment:1001}:result", "17", "PX", "3600000"]);
    server.cli(&["SET", "payment:{payment:1001}:v2:result", "18", "PX", "3600000"]);

    let once = SingleFlight::new().lock(PATIENT).record(HOUR);
    let pay = async || Ok::<u64, Infallible>(0);

    assert_eq!(locks.single_flight("payment:1001", &once, pay).await?, 17);
    assert_eq!(locks.single_flight("payment:1001", &once.version(2), pay).await?, 18);
    Ok(())
}
