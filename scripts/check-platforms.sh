#!/usr/bin/env bash
# Checks that the library and the command compile for macOS and Windows, and the web services and
# the short examples for Windows. It adds these targets to the current toolchain.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

windows=x86_64-pc-windows-msvc
targets=(aarch64-apple-darwin "$windows")

rustup target add "${targets[@]}"
[ "${1:-}" != --is-possible ] || exit 0

check() { cargo check --quiet --locked "$@"; }

for target in "${targets[@]}"; do
    echo "$target"
    # The other features need a crypto provider, whose build needs a C compiler for the target.
    check --package cache-lock --package cache-lock-cli --target "$target" \
        --no-default-features --features cache-lock/tls-no-provider,cache-lock/metrics
done

# The MongoDB driver needs AWS-LC. A check links nothing, so it can skip that crate's build script,
# which Cargo does if the configuration has an entry for the script's library.
echo "the services and examples on $windows"
version=$(sed -n '/^name = "aws-lc-sys"$/{n;s/^version = "\(.*\)"/\1/p;}' Cargo.lock)
script=target.$windows.aws_lc_${version//./_}
without_c=(--target "$windows" --config "$script.rustc-cfg=['universal']" --config "$script.include=''")
check --package guide --package in-axum --package shop --package seckill "${without_c[@]}"
check --package cache-lock --examples --features mongodb,serde "${without_c[@]}"
