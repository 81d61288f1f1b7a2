#!/usr/bin/env bash
# Prints the public items of the runtime with all features. The crate cache-lock re-exports all of
# them. To regenerate the committed listing:
#   scripts/public-api.sh >tests/public-api/api.txt
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# The format of rustdoc's JSON changes with the toolchain, and the crate public-api reads only one
# version of it. So update both together.
toolchain='rustc 1.100.'
if [[ $(rustc --version) != "$toolchain"* ]]; then
    echo "the listing of the public API needs ${toolchain%.}" >&2
    exit 1
fi
[ "${1:-}" != --is-possible ] || exit 0

# The file of an earlier run must not be mistaken for the result.
json=${CARGO_TARGET_DIR:-target}/doc/cache_lock_runtime.json
rm -f "$json"

# With these targets, cargo reuses the dependencies that clippy has already checked.
RUSTDOC=$PWD/scripts/rustdoc-json.sh cargo doc --quiet --no-deps --workspace --all-features --lib --examples
cargo run --quiet --package api-listing -- "$json"
