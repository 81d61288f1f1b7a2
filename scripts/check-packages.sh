#!/usr/bin/env bash
# Checks that the crates compile from the files that would be published, and that their pages have
# no dead links.
#
# The verification of `cargo package` is no substitute. It unpacks a crate's siblings into
# CARGO_HOME only once per version, so each later run would check new code against old.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

libraries=(cache-lock cache-lock-macros cache-lock-runtime)
crates=("${libraries[@]}" cache-lock-cli)
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
target=${CARGO_TARGET_DIR:-target}
unpacked=$target/package/unpacked

cargo package --quiet --allow-dirty --no-verify "${crates[@]/#/--package=}"

# The directories have the version in their names. Cargo identifies a crate by its path within the
# workspace, so a copy at the same path would replace the original's build.
rm -rf "$unpacked"
mkdir -p "$unpacked"
for crate in "${crates[@]}"; do
    # Without -m, every file gets the same old modification time, and cargo considers it unchanged.
    tar -xzmf "$target/package/$crate-$version.crate" -C "$unpacked"
done
find "$unpacked" -name '*.md' | while read -r page; do
    { grep -oE '\]\([^)#:]+[)#]' "$page" || true; } | sed 's/^..//; s/.$//' | while read -r link; do
        # A link must not leave its own package either.
        if [[ $link = ../* ]] || ! [ -e "$(dirname "$page")/$link" ]; then
            echo "${page#"$unpacked"/} links to $link, which its package lacks" >&2
            exit 1
        fi
    done
done
cp Cargo.lock "$unpacked"
{
    printf '[workspace]\nmembers = ["cache-lock*"]\nresolver = "3"\n[patch.crates-io]\n'
    for crate in "${libraries[@]}"; do echo "$crate.path = \"$crate-$version\""; done
} >"$unpacked/Cargo.toml"

cargo check --quiet --workspace --manifest-path "$unpacked/Cargo.toml" --target-dir "$target"
