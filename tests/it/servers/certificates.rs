//! Certificates as operators issue and renew them.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Instant,
};

use cache_lock::{LockError, LockManager, TlsConfig};
use test_support::{Cluster, Proxy, RedisBuilder, RedisServer, TempDir};

use crate::common::{
    log::Log,
    simulated::ms,
    store::{ONCE, PATIENT, release},
};

const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes";

/// A private authority. Beside `ca`, it has issued a certificate for the `name` localhost, and one
/// for its `address`.
struct Authority(TempDir);

impl Authority {
    fn new() -> Self {
        let authority = Self(TempDir::new("authority"));
        authority.run(&format!(
            "openssl req -x509 {NEW_KEY} -keyout ca.key -out ca.crt -days 2 -subj /CN=authority \
             -addext 'subjectAltName = IP:127.0.0.1'"
        ));

        for (file, subject) in [("name", "DNS:localhost"), ("address", "IP:127.0.0.1")] {
            authority.run(&format!(
                "openssl req {NEW_KEY} -keyout {file}.key -out {file}.csr -subj /CN={file} && \
                 echo 'subjectAltName = {subject}' > {file}.ext && \
                 openssl x509 -req -in {file}.csr -out {file}.crt -days 2 -extfile {file}.ext \
                 -CA ca.crt -CAkey ca.key -CAcreateserial"
            ));
        }
        authority
    }

    fn run(&self, script: &str) -> String {
        let output = Command::new("sh").args(["-c", script]).current_dir(self.0.path()).output();
        let output = output.expect("there is a shell");

        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// The root certificate, one other certificate, and its key.
    fn files(&self, certificate: &str) -> [PathBuf; 3] {
        let path = self.0.join(certificate);
        [self.0.join("ca.crt"), path.with_extension("crt"), path.with_extension("key")]
    }

    fn server(&self, certificate: &str) -> RedisBuilder {
        let settings = ["tls-ca-cert-file", "tls-cert-file", "tls-key-file"];

        let mut server = RedisServer::builder().tls();
        for (setting, file) in settings.into_iter().zip(self.files(certificate)) {
            server = server.config(setting, &file.display().to_string());
        }
        server
    }

    fn trusted(&self) -> TlsConfig {
        TlsConfig::new().root_certificate_file(self.0.join("ca.crt"))
    }
}

fn read(path: &Path) -> Vec<u8> {
    fs::read(path).expect("it was generated")
}

fn tls_port(server: &RedisServer) -> u16 {
    let url = redis::parse_redis_url(&server.tls_url());
    url.and_then(|url| url.port()).expect("the URL has a port")
}

async fn connect(url: &str, tls: TlsConfig) -> Result<LockManager, LockError> {
    LockManager::builder().tls(tls).connect(url).await
}

async fn lock_after_reconnect(locks: &LockManager, server: &RedisServer) -> Result<(), LockError> {
    server.cli(&["CLIENT", "KILL", "TYPE", "normal"]);
    release(locks.acquire("room", &PATIENT).await?).await;
    Ok(())
}

#[tokio::test]
async fn new_connection_reads_renewed_files() {
    let authority = Authority::new();
    let server = authority.server("address").config("tls-auth-clients", "yes").start();
    let [root, certificate, key] = authority.files("name");

    let files = authority.trusted().client_certificate_files(&certificate, &key);
    let with_files = connect(&server.tls_url(), files).await.expect("they are valid");
    let bytes = TlsConfig::new().root_certificate(read(&root));
    let bytes = bytes.client_certificate(read(&certificate), read(&key));
    let with_bytes = connect(&server.tls_url(), bytes).await.expect("they are valid");

    // Any change of a TLS setting makes the server read its files again.
    let next = Authority::new();
    next.run(&format!("cp * '{}'", authority.0.path().display()));
    assert_eq!(server.cli(&["CONFIG", "SET", "tls-session-cache-size", "100"]), "OK");

    lock_after_reconnect(&with_files, &server).await.expect("it has the new certificates");
    lock_after_reconnect(&with_bytes, &server).await.expect_err("it has the old ones");
}

#[tokio::test]
async fn half_written_file_leaves_the_last_certificates_in_use() {
    let log = Log::record();
    let authority = Authority::new();
    let server = authority.server("address").config("tls-auth-clients", "yes").start();
    let [root, certificate, key] = authority.files("name");
    let tls = authority.trusted().client_certificate_files(&certificate, &key);
    let locks = connect(&server.tls_url(), tls).await.expect("they are valid");

    for file in [&root, &certificate, &key] {
        let whole = read(file);
        for length in [0, 10, whole.len() / 2, whole.len() - 30] {
            fs::write(file, &whole[..length]).expect("it is writable");
            lock_after_reconnect(&locks, &server).await.expect("a part is ignored");
        }

        fs::remove_file(file).expect("it exists");
        lock_after_reconnect(&locks, &server).await.expect("a missing file is ignored");
        fs::write(file, whole).expect("it is writable");
    }

    authority.run("cp address.crt name.crt");
    lock_after_reconnect(&locks, &server).await.expect("a certificate without its key is ignored");

    let dir = authority.0.path().display().to_string();
    assert_eq!(log.matching(|record| record.field("error").contains(&dir)).len(), 1);
}

#[test]
fn unusable_file_is_named_when_the_manager_is_built() {
    let authority = Authority::new();

    for file in ["missing.crt", "name.ext"] {
        let tls = TlsConfig::new().root_certificate_file(authority.0.join(file));
        let built = LockManager::builder().tls(tls).connect_lazy("rediss://localhost");

        let error = built.expect_err("it has no certificate");
        assert!(error.to_string().contains(file) && !error.is_retryable(), "{error}");
    }
}

/// All nodes announce IP addresses.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_node_may_have_its_address_or_the_name_in_the_url() {
    let authority = Authority::new();
    let certificates = std::cell::RefCell::new(vec!["address", "name", "name"]);
    let cluster = Cluster::with(3, 0, || {
        let certificate = certificates.borrow_mut().pop().expect("there are three nodes");
        authority.server(certificate).password("word").config("tls-cluster", "yes")
    });

    let lock_on_each_node = async |url: &str, tls| {
        let locks = connect(url, tls).await?;
        for key in cluster.key_on_each_primary("room") {
            release(locks.acquire(key, &PATIENT).await?).await;
        }
        Ok::<_, LockError>(())
    };

    let by_name = cluster.nodes()[0].tls_url().replace("127.0.0.1", "localhost");
    lock_on_each_node(&by_name, authority.trusted()).await.expect("each has one of the two");

    let by_address = cluster.nodes()[2].tls_url();
    for (url, tls) in
        [(by_name, authority.trusted().server_name("localhost")), (by_address, authority.trusted())]
    {
        let error = lock_on_each_node(&url, tls).await.expect_err("only one of the two counts");
        assert!(error.to_string().contains("certificate"), "{error}");
    }
}

#[tokio::test]
async fn primary_may_have_its_address_or_the_name_in_the_url() {
    let authority = Authority::new();
    let stranger = Authority::new();

    for (issuer, certificate, server_name, is_accepted) in [
        (&authority, "address", None, true),
        (&authority, "name", None, true),
        (&authority, "address", Some("localhost"), false),
        (&authority, "name", Some("127.0.0.1"), false),
        (&stranger, "name", None, false),
    ] {
        let primary = issuer.server(certificate).start();
        let sentinel = authority.server("name").sentinel_of(&primary, 1).start();
        let port = tls_port(&sentinel);
        let url = format!("rediss-sentinel://localhost:{port}?sentinelServiceName=main");

        let tls = server_name.into_iter().fold(authority.trusted(), TlsConfig::server_name);
        let result = connect(&url, tls).await;
        assert_eq!(result.is_ok(), is_accepted, "{certificate}, {server_name:?}: {result:?}");
    }
}

#[tokio::test]
async fn authority_as_the_servers_certificate_gets_advice() {
    let authority = Authority::new();
    let server = authority.server("ca").start();

    let error = connect(&server.tls_url(), authority.trusted()).await.expect_err("it is a CA");
    assert!(error.to_string().contains("CA:FALSE") && !error.is_retryable(), "{error}");
}

#[tokio::test]
async fn certificate_of_version_1_gets_advice() {
    let authority = Authority::new();
    let text = authority.run(
        "openssl x509 -req -in name.csr -out name.crt -CA ca.crt -CAkey ca.key && \
         openssl x509 -in name.crt -text",
    );
    if !text.contains("Version: 1") {
        // Since OpenSSL 3.2, that version needs an option.
        authority.run(
            "openssl req -x509v1 -config /dev/null -in name.csr -out name.crt -CA ca.crt -CAkey ca.key",
        );
    }

    let server = authority.server("name").start();
    let [_, certificate, key] = authority.files("name");
    for tls in [authority.trusted(), authority.trusted().client_certificate_files(certificate, key)]
    {
        let error = connect(&server.tls_url(), tls).await.expect_err("it is too old");
        assert!(error.to_string().contains("X.509 v3") && !error.is_retryable(), "{error}");
    }
}

/// A slow machine can only lower the rate.
#[tokio::test]
async fn full_server_gets_few_connections() {
    let authority = Authority::new();
    let server = authority.server("address").start();
    let proxy = Proxy::start(tls_port(&server));
    let url = format!("rediss://127.0.0.1:{}", proxy.port());
    let locks = LockManager::builder().tls(authority.trusted()).connect_lazy(&url).expect("a URL");

    let client = redis::Client::open(format!("redis://127.0.0.1:{}", server.port()));
    let mut operator = client.and_then(|client| client.get_connection()).expect("the server runs");
    let mut limit =
        |clients| redis::cmd("CONFIG").arg(("SET", "maxclients", clients)).exec(&mut operator);
    limit(1).expect("it is valid");

    let start = Instant::now();
    let error = locks.acquire("room", &ONCE.timeout(ms(3000))).await.expect_err("it is full");
    let per_second = proxy.accepted() as f64 / start.elapsed().as_secs_f64();
    assert!(per_second < 10.0, "{per_second}");
    assert!(error.to_string().contains("`maxclients`") && error.is_retryable(), "{error}");

    limit(100).expect("it is valid");
    release(locks.acquire("room", &PATIENT).await.expect("it has room")).await;
}
