//! Checks the advice on TLS in `docs/redis.md`. `scripts/test-fresh.sh` runs it with each feature.

use test_support::{Output, RedisServer, Running};

fn run(variables: &[&str]) -> Output {
    let server = RedisServer::builder().tls().start();
    let authority = format!("SSL_CERT_FILE={}", server.ca_certificate().display());
    let url = format!("REDIS_URL={}", server.tls_url());

    let arguments = [variables, &[&authority, &url, env!("CARGO_BIN_EXE_own_client")]].concat();
    Running::start("env", &arguments).finish()
}

#[test]
fn installed_provider_serves_both_clients() {
    let output = run(&["INSTALL_PROVIDER=1"]);
    assert_eq!((output.code, output.stdout.trim()), (Some(0), "1"), "{output:?}");
}

#[test]
fn only_the_feature_tls_needs_no_installed_provider() {
    let output = run(&[]);

    if cfg!(feature = "tls") {
        assert_eq!((output.code, output.stdout.trim()), (Some(0), "1"), "{output:?}");
    } else {
        assert!(output.stderr.contains("TLS needs a crypto provider"), "{output:?}");
    }
}
