//! Checks that the attribute's pass cases of every release still run, unchanged.
//!
//! `pass.sha256` has the hash of each released case. A case runs from `tests/ui/pass` until it is
//! edited there. From then on, a frozen copy in its release's folder runs here.

use std::{fs, path::Path};

use sha2::{Digest, Sha256};

macro_rules! frozen_cases {
    ($($case:ident: $path:literal,)*) => {
        const FROZEN: &[&str] = &[$($path),*];

        $(
            #[path = $path]
            mod $case;

            #[test]
            fn $case() {
                $case::main();
            }
        )*
    };
}

frozen_cases! {
    every_argument_af5cf83: "af5cf83/pass/arguments/every_argument.rs",
    names_af5cf83: "af5cf83/pass/body/names.rs",
    shadowed_prelude_af5cf83: "af5cf83/pass/body/shadowed_prelude.rs",
    aliased_result_af5cf83: "af5cf83/pass/signature/aliased_result.rs",
    every_argument_07581bf: "07581bf/pass/arguments/every_argument.rs",
    guard_stays_07581bf: "07581bf/pass/body/guard_stays.rs",
}

#[test]
fn released_cases_are_unchanged() {
    let mut problems = Vec::new();

    for line in include_str!("pass.sha256").lines() {
        let (hash, path) = line.split_once("  ").expect("a line has a hash and a path");
        let (_release, case) = path.split_once('/').expect("a path starts with its release");

        if FROZEN.contains(&path) {
            if !has_hash(path, hash) {
                problems.push(format!("The frozen copy {path} differs from the released case."));
            }
        } else if !has_hash(&format!("../../ui/{case}"), hash) {
            problems.push(format!(
                "tests/ui/{case} was edited or removed. Copy its released version to \
                 tests/compat/releases/{path}, and add the copy to `frozen_cases!`."
            ));
        }
    }

    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

/// Whether the file exists and has this SHA-256 hash. The path is relative to this package.
fn has_hash(path: &str, expected: &str) -> bool {
    let Ok(content) = fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)) else {
        return false;
    };

    let hash: String = Sha256::digest(content).iter().map(|byte| format!("{byte:02x}")).collect();
    hash == expected
}
