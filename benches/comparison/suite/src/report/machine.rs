//! Describes the machine and the software of a run.

use std::{fs, process::Command, sync::LazyLock};

/// The commit that is measured. It is read before the run, which itself changes the checkout.
pub(crate) static COMMIT: LazyLock<String> = LazyLock::new(|| {
    let describe = ["describe", "--always", "--abbrev=8", "--exclude=*", "--dirty= with changes"];
    let commit = output("git", &[&["-C", env!("CARGO_MANIFEST_DIR")], &describe[..]].concat());

    if commit.is_empty() { "an unknown commit".to_owned() } else { format!("commit {commit}") }
});

/// The processor, the system, and the versions of the programs that are involved.
pub(super) fn description() -> String {
    let cores = cores();
    let processor = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let processor = processor
        .lines()
        .find_map(|line| line.strip_prefix("model name")?.split_once(':'))
        .map_or("an unknown processor", |(_, name)| name.trim());
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    format!(
        "cache-lock at {}; {processor}, {cores} cores; Linux {}; {}; {}",
        *COMMIT,
        kernel.trim(),
        output("redis-server", &["--version"])
            .split(' ')
            .find_map(|word| word.strip_prefix("v="))
            .map_or("an unknown version of Redis".to_owned(), |version| {
                format!("Redis {version}")
            }),
        // Omit the commit and the date.
        output("rustc", &["--version"]).split(" (").next().unwrap_or_default()
    )
}

pub(super) fn cores() -> usize {
    std::thread::available_parallelism().map_or(0, usize::from)
}

/// Reads the versions of the compared crates from the lock file.
pub(super) fn versions(names: &[&str]) -> Vec<String> {
    const LOCK_FILE: &str = include_str!("../../Cargo.lock");
    let version = |name: &str| {
        let head = format!("name = \"{name}\"\nversion = \"");
        let (_, rest) = LOCK_FILE.split_once(&head)?;
        rest.split('"').next()
    };
    names.iter().map(|name| format!("{name} {}", version(name).unwrap_or("?"))).collect()
}

fn output(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output();
    output
        .map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned())
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    #[test]
    fn versions_are_those_of_the_lock_file() {
        let [version] = &super::versions(&["rslock"])[..] else {
            panic!("one version was requested")
        };
        assert!(version.starts_with("rslock 0.10."), "{version}");
    }
}
