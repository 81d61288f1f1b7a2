#!/usr/bin/env bash
# Follows the README's install lines, in an empty project outside the checkout.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
root=$PWD
mkdir -p "${CARGO_TARGET_DIR:=target}"
CARGO_TARGET_DIR=$(cd "$CARGO_TARGET_DIR" && pwd)
export CARGO_TARGET_DIR

outside=$(mktemp -d)
trap 'rm -rf "$outside"' EXIT
ln -s "$root" "$outside/cache-lock"
cargo new --quiet --vcs none "$outside/shop"
sed -n '/^\[dependencies\]$/,/^```$/{/ = /p;}' README.md >>"$outside/shop/Cargo.toml"
# The same lock file lets cargo reuse most dependencies that it has already checked.
cp Cargo.lock "$outside/shop"

echo "the first program"
# shellcheck disable=SC2016 # These backticks are Markdown.
sed -n '/^```rust$/,/^```$/{/^```$/q;/^```/!p;}' README.md >"$outside/shop/src/main.rs"
(cd "$outside/shop" && cargo check --quiet)

echo "the examples with MongoDB"
add=(cargo add cache-lock mongodb@3 serde@1 tracing-subscriber@0.3 -F cache-lock/mongodb -F serde@1/derive)
grep -qF "${add[*]}" README.md
cp examples/checkout.rs "$outside/shop/src/main.rs"
mkdir "$outside/shop/examples"
cp examples/group_sale.rs tests/databases/src/flash_sale.rs "$outside/shop/examples"
# The first check has removed the other crates from the lock file.
cp Cargo.lock "$outside/shop"
(cd "$outside/shop" && "${add[@]}" --quiet && cargo check --quiet --bins --examples)

echo "a missing feature"
cat >"$outside/shop/examples/fleet.rs" <<'END'
#[cache_lock::cache_lock(prefix = "stock", combine = items, fleet = "v1")]
async fn sell(items: Vec<u32>) -> Result<Vec<u32>, cache_lock::LockError> {
    Ok(items)
}
fn main() {}
END
errors=$(cd "$outside/shop" && ! cargo check --quiet --example fleet 2>&1)
grep -qF 'needs the feature' <<<"$errors"

if [ -e .git ] && [ "$(git rev-parse --is-shallow-repository)" = false ]; then
    echo "as a git dependency"
    (cd "$outside/shop" && cargo add --quiet cache-lock --git "file://$root" && cargo check --quiet)
fi

echo "the command"
install=(cargo install --locked --path cache-lock-cli)
grep -qF "${install[*]}" README.md
# The install reuses the compiled dependencies, but must not replace the binary that the tests may
# be running.
CARGO_BUILD_BUILD_DIR=$CARGO_TARGET_DIR "${install[@]}" --quiet --debug --root "$outside" --target-dir "$outside/target"
"$outside/bin/cache-lock" --version
