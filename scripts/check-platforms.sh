#!/usr/bin/env bash
# Checks that the library and the command compile for macOS and Windows, and the web services and
# the short examples for Windows. It adds these targets to the current toolchain.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

windows=x86_64-pc-windows-msvc
targets=(aarch64-apple-darwin "$windows")

rustup target add "${targets[@]}"

check() { cargo check --quiet --locked "$@"; }

for target in "${targets[@]}"; do
    echo "$target"
    # The other features need a crypto provider, whose build needs a C compiler for the target.
    check --package cache-lock --package cache-lock-cli --target "$target" \
        --no-default-features --features cache-lock/tls-no-provider,cache-lock/metrics
done

# Prints the key of a crate's build script in Cargo's configuration.
script_of() { # CRATE LIBRARY
    local version
    version=$(sed -n "/^name = \"$1\"$/{n;s/^version = \"\(.*\)\"/\1/p;}" Cargo.lock)
    echo "target.$windows.${2}_${version//./_}"
}

# The MongoDB driver needs AWS-LC. A check links nothing, so it can skip that build script, which
# Cargo does if the configuration has its output.
echo "the services and examples on $windows"
aws_lc=$(script_of aws-lc-sys aws_lc)
without_c=(
    --target "$windows"
    --config "$aws_lc.rustc-cfg=['universal', 'aws_lc_has_native_private_seed']"
    --config "$aws_lc.include=''"
)
check --package guide --package in-axum --package shop --package seckill "${without_c[@]}"
check --package cache-lock --examples --features mongodb,serde "${without_c[@]}"
