#!/usr/bin/env bash
# Checks the published crates with the oldest dependencies that their manifests allow:
#   scripts/minimal-versions.sh [+TOOLCHAIN]
# The packages are copied into a separate workspace without dev-dependencies, so that the examples
# and tests cannot raise a version. RUSTC_BOOTSTRAP lets a stable Cargo choose the oldest versions.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

crates=(cache-lock cache-lock-macros cache-lock-runtime)
version=$(sed -n '/^\[workspace.package\]/,/^$/s/^version = "\(.*\)"/\1/p' Cargo.toml)
home=$PWD/target/minimal-versions
cache=$home/target
mkdir -p "$home"
find "$home" -mindepth 1 -maxdepth 1 ! -path "$cache" -exec rm -r {} +

cargo package --quiet --no-verify --allow-dirty "${crates[@]/#/--package=}"
members=()
for crate in "${crates[@]}"; do
    tar -xf "target/package/$crate-$version.crate" -C "$home"
    members+=("\"$crate-$version\"")
    manifest=$home/$crate-$version/Cargo.toml
    awk '/^\[/ { left_out = /^\[(.*\.)?dev-dependencies/ } !left_out' "$manifest" >"$manifest.new"
    mv "$manifest.new" "$manifest"
    rm -f "$home/$crate-$version"/{Cargo.lock,rust-toolchain.toml}
done
cat >"$home/Cargo.toml" <<MANIFEST
[workspace]
resolver = "3"
members = [$(IFS=,; echo "${members[*]}")]

[patch.crates-io]
cache-lock-macros = { path = "cache-lock-macros-$version" }
cache-lock-runtime = { path = "cache-lock-runtime-$version" }
MANIFEST

cd "$home"

require() { # DEPENDENCY VERSION
    sed --in-place "/^\[dependencies.$1\]$/{n;s/\".*\"/\"$2\"/;}" ./*/Cargo.toml
}

# Our manifests allow older versions of these than the oldest MongoDB driver does.
require bson-2 2.15
require rustls 0.23.45
require strsim 0.11.1

RUSTC_BOOTSTRAP=1 cargo update --quiet -Z direct-minimal-versions
# The MongoDB driver allows later versions of its macros, but does not compile with them.
driver=$(sed -n '/^name = "mongodb"$/{n;s/^version = "\(.*\)"/\1/p;}' Cargo.lock)
cargo update --quiet mongodb-internal-macros --precise "$driver"
cargo ${1:+"$1"} check --workspace --lib --all-features --target-dir "$cache"
