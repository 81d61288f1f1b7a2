#!/usr/bin/env bash
# Checks that no public item of a release was removed or changed, with all features and with none:
#   scripts/check-api.sh
# Writes the listings of a new release, given its checkout:
#   scripts/check-api.sh --write CHECKOUT DIRECTORY
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
export LC_ALL=C

# The format of rustdoc's JSON changes with the toolchain, and the crate public-api reads only one
# version of it.
toolchain='rustc 1.95.'
if [[ $(rustc --version) != "$toolchain"* ]]; then
    echo "the check of the public API needs ${toolchain%.}" >&2
    exit 1
fi
[ "${1:-}" != --is-possible ] || exit 0

# Prints the public items of the runtime in the current directory. The facade re-exports all of
# them.
listing() { # FEATURES
    local packages=(--package cache-lock-runtime --no-default-features)
    # With these targets, cargo reuses the dependencies that clippy has already checked.
    [ "$1" = none ] || packages=(--workspace --all-features --lib --examples)
    local json=${CARGO_TARGET_DIR:-target}/doc/cache_lock_runtime.json
    # Each set of features writes the same file, so the previous one must not be mistaken for the
    # result.
    rm -f "$json"
    RUSTDOC=$root/scripts/rustdoc-json.sh cargo doc --quiet --no-deps "${packages[@]}"
    json=$(realpath "$json")
    (cd "$root" && cargo run --quiet --package release-tests -- "$json")
}

if [ "${1:-}" = --write ]; then
    for features in all none; do
        (cd "$2" && listing $features) >"$3/api-$features.txt"
    done
    exit
fi

cd "$root"
status=0
for features in all none; do
    # Deprecated names are hidden from the docs, but must still be listed.
    today=$(RUSTDOCFLAGS=--document-hidden-items listing $features)
    for released in tests/compat/releases/*/api-"$features".txt; do
        accepted=$(dirname "$released")/api-changes.txt
        [ -f "$accepted" ] || accepted=/dev/null
        gone=$(comm -23 "$released" <(sort <<<"$today") | grep -vxFf "$accepted" || true)
        if [ -n "$gone" ]; then
            printf 'These items of %s have gone or changed. Add and deprecate instead.\n%s\n' "$released" "$gone" >&2
            status=1
        fi
    done
done
exit $status
