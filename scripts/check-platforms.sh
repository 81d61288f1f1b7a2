#!/usr/bin/env bash
# Checks that the workspace compiles with the oldest supported Rust, the library and the command for
# macOS and Windows, and the web services and the short examples for Windows. The toolchains come
# from conda-forge, and go into target/toolchains.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

oldest=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
toolchains=$PWD/target/toolchains
product=(--package cache-lock --package cache-lock-cli)

fetch() { # NAME PACKAGE...
    if ! [ -x "$toolchains/$1/bin/cargo" ]; then
        micromamba create --yes --prefix "$toolchains/$1" --override-channels --channel conda-forge "${@:2}" >/dev/null
    fi
    "$toolchains/$1/bin/rustc" --version
}

check() { # NAME ARGUMENT...
    PATH=$toolchains/$1/bin:$PATH cargo check --quiet --locked --target-dir "$toolchains/$1/target" "${@:2}"
}

fetch "$oldest" "rust=$oldest"
check "$oldest" --workspace --all-features
# The attribute's errors differ between toolchains, so they are tested on the oldest one too.
PATH=$toolchains/$oldest/bin:$PATH CARGO_TARGET_DIR=$toolchains/$oldest/target cargo test --quiet --locked --package ui-tests

# Not every version of Rust is packaged for these targets, so the solver chooses the version.
windows=x86_64-pc-windows-msvc
others=(aarch64-apple-darwin "$windows")
fetch cross "rust>=$oldest" "${others[@]/#/rust-std-}"
for target in "${others[@]}"; do
    echo "$target"
    # The other features need ring, whose build needs a C compiler for the target.
    check cross "${product[@]}" --target "$target" --no-default-features --features cache-lock/tls-no-provider,cache-lock/metrics
done

# The MongoDB driver needs ring too. A check links nothing, so it can skip ring's build script, which
# Cargo does if the configuration has an entry for the script's library.
echo "the services and examples on $windows"
ring=$(sed -n '/^name = "ring"$/{n;s/^version = "\(.*\)"/\1/p;}' Cargo.lock)
without_ring=(--target "$windows" --config "target.$windows.ring_core_${ring//./_}_.rustc-link-lib=[]")
check cross --package guide --package in-axum --package shop --package seckill "${without_ring[@]}"
check cross --package cache-lock --examples --features mongodb,serde "${without_ring[@]}"
