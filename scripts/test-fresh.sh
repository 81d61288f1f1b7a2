#!/usr/bin/env bash
# Tests with the latest dependencies, which a new project gets and our Cargo.lock hides. Most tests
# share one project, target/fresh/sale, since the MongoDB driver takes minutes to build.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
root=$PWD
mkdir -p "${CARGO_TARGET_DIR:=target}"
CARGO_TARGET_DIR=$(cd "$CARGO_TARGET_DIR" && pwd)
export CARGO_TARGET_DIR CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false

project=$CARGO_TARGET_DIR/fresh/sale
rm -rf "$project"
mkdir -p "$project"/{src/bin,tests}
cp -R examples/apps/guide/src/. "$project/src"
cp tests/compat/fresh/own_client.rs "$project/src/bin"
cp tests/compat/fresh/tls.rs "$project/tests"
# The fenced tests stay in place, since they include pages of the manual. Two of their modules need
# the drivers of other databases, and those of the sales need a build script.
sed -E -e '/^mod (objects|sql|sale_.*);/d' -e "s|^mod (.*);|#[path = \"$root/tests/databases/tests/fenced/\1.rs\"] &|" \
    tests/databases/tests/fenced/main.rs >"$project/tests/fenced.rs"

# Without `rust-version`, Cargo picks the latest versions that the toolchain can build.
cd "$project"
cat >Cargo.toml <<MANIFEST
[workspace]

[package]
name = "sale"
edition = "2024"

[features]
tls = ["cache-lock/tls"]

[dependencies]
cache-lock = { path = "$root", features = ["mongodb", "serde", "tls-no-provider", "tower"] }
MANIFEST
cargo add --quiet anyhow axum mongodb rustls thiserror tracing-subscriber
cargo add --quiet tokio --features macros,net,rt-multi-thread,signal
cargo add --quiet redis --features tokio-rustls-comp
cargo add --quiet serde --features derive
cargo add --quiet --dev fastrand futures-util serde_json tracing
cargo add --quiet --dev tokio --features test-util
cargo add --quiet --dev --path "$root" --features test-util
cargo add --quiet --dev --path "$root/tests/support"
cargo tree --quiet --depth 1 --edges normal

echo "the guide, and a Redis client beside the feature tls-no-provider"
cargo test --quiet --bin sale --test tls

# These rely on how the driver pools its sessions and connections.
echo "fenced writes, also with loadBalanced"
cargo test --quiet --test fenced

echo "a Redis client beside the feature tls"
cargo test --quiet --test tls --features tls

oldest=$(sed -n 's/^mongodb = { version = "\([0-9]*\.[0-9]*\)".*/\1.0/p' "$root/Cargo.toml")
echo "fenced writes on the oldest driver, $oldest"
cargo add --quiet "mongodb@=$oldest"
cargo update --quiet mongodb-internal-macros --precise "$oldest"
cargo test --quiet --test fenced

# The attribute recognises the code that async-trait generates. The workspace runs these cases in
# edition 2024.
echo "each body in each form of function"
rm -rf ../shapes
mkdir ../shapes
cd ../shapes
cat >Cargo.toml <<MANIFEST
[workspace]

[package]
name = "shapes"
edition = "2021"
build = "$root/tests/ui/shapes/build/main.rs"

[lib]
path = "$root/tests/ui/shapes/src/lib.rs"

[dependencies]
cache-lock = { path = "$root", default-features = false }
MANIFEST
cargo add --quiet async-recursion async-trait tokio tracing --features tokio/rt
cargo tree --quiet --depth 1 --edges normal
cargo test --quiet --lib
