#!/usr/bin/env bash
# Checks the library with each set of up to three features, and tests its error without TLS.
# It needs Redis, and: cargo install --locked cargo-hack
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

CARGO_BUILD_WARNINGS=deny cargo hack clippy --package cache-lock --package cache-lock-runtime --feature-powerset --exclude-features heavy,replay --depth 3 --no-dev-deps

# `test.sh --all` enables every feature, so it cannot run this test.
cargo test --package library-tests --test without_tls
