//! Each example reaches MongoDB, also by `mongodb+srv://`, when it is built without `--features`.

use std::process::Command;

/// Cargo is asked, since a test binary has the features of all packages that were built with it.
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
