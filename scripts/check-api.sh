#!/usr/bin/env bash
# Checks that no public item of a release was removed or changed, with all features and with none:
#   scripts/check-api.sh
# Merges the public items of a new release into the listings, given its checkout:
#   scripts/check-api.sh --write CHECKOUT
set -euo pipefail
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
releases=$root/tests/compat/releases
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
    cd "${2:?usage: scripts/check-api.sh --write CHECKOUT}"
    items=$(mktemp)
    trap 'rm -f "$items"' EXIT

    for features in all none; do
        listing $features >"$items"

        # An exception covers only earlier releases, so it must not hide an item of this one.
        if grep -xFf "$releases/api-changes.txt" "$items" >&2; then
            echo "This release has the items above. Remove them from api-changes.txt first." >&2
            exit 1
        fi

        released=$releases/api-$features.txt
        sort -u -o "$released" "$released" "$items"
    done
    exit
fi

cd "$root"
status=0
for features in all none; do
    # Deprecated names are hidden from the docs, but must still be listed.
    today=$(RUSTDOCFLAGS=--document-hidden-items listing $features)
    required=$(grep -vxFf "$releases/api-changes.txt" "$releases/api-$features.txt")

    gone=$(comm -23 <(sort <<<"$required") <(sort <<<"$today"))
    if [ -n "$gone" ]; then
        printf 'These items of %s have gone or changed. Add and deprecate instead.\n%s\n' "api-$features.txt" "$gone" >&2
        status=1
    fi
done
exit $status
