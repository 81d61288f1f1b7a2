//! With default features, each example supports MongoDB, including `mongodb+srv://` URLs.

use std::process::Command;

/// Queries Cargo, since a test binary has the unified features of all packages that were built with
/// it.
#[test]
fn each_example_has_the_driver_and_its_dns_resolver_by_default() {
    for example in ["booking", "hostel", "seckill", "single-flight"] {
        let output = Command::new(env!("CARGO"))
            .args(["tree", "--locked", "--edges", "normal", "--prefix", "none"])
            .args(["--format", "{p} {f}", "--package", example])
            .output()
            .expect("cargo runs");
        assert!(output.status.success(), "{output:?}");
        let tree = String::from_utf8_lossy(&output.stdout);
        let driver = tree.lines().find(|line| line.starts_with("mongodb v"));
        assert!(driver.is_some_and(|line| line.contains("dns-resolver")), "{example}: {driver:?}");
    }
}
