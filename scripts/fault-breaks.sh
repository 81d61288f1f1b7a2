#!/usr/bin/env bash
# Applies each deliberate bug in tests/fault-lab/breaks, and exits with 1 unless the fault lab finds
# it within a minute. If names are given as arguments, it applies only those bugs.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
export PATH="$PATH:${CARGO_HOME:-${HOME:-/root}/.cargo}/bin"

target=$PWD/${CARGO_TARGET_DIR:-target}
work=$target/fault-breaks
sources=$work/source
breaks=("$@")
if [ $# = 0 ]; then
    breaks=(tests/fault-lab/breaks/*.patch)
    breaks=("${breaks[@]##*/}")
    breaks=("${breaks[@]%.patch}")
fi

# The bugs are applied to a copy, which shares the compiled dependencies. The copy gets another
# version number, since Cargo would otherwise reuse its broken library for the real workspace.
rm -rf "$work"
mkdir -p "$sources"
git ls-files -z | tar --create --null --files-from - | tar --extract --touch --directory "$sources"
sed --in-place 's/"\(=\?\)0\.1\.0"/"\10.1.0-broken"/' "$sources/Cargo.toml"

missed=()
for break in "${breaks[@]}"; do
    patch --quiet --strip 1 --directory "$sources" <"tests/fault-lab/breaks/$break.patch"
    (cd "$sources" && cargo build --quiet --release --package fault-lab --target-dir "$target")
    cp "$target/release/fault-lab" "$work/fault-lab"
    status=0
    # A patch may begin with the options that suit it.
    read -ra options < <(sed -n 's/^Options: //p' "tests/fault-lab/breaks/$break.patch") || true
    # A second `--stores` would add to the first one.
    [[ " ${options[*]}" == *" --stores"* ]] || options+=(--stores redis)
    "$work/fault-lab" --minutes 1 --seed 1 --output "$work/$break" "${options[@]}" \
        >"$work/$break.txt" 2>&1 || status=$?
    # This also updates the files' modification times, so Cargo builds them again.
    patch --quiet --reverse --strip 1 --directory "$sources" <"tests/fault-lab/breaks/$break.patch"
    if [ $status = 1 ] && grep -q '^VIOLATION' "$work/$break.txt"; then
        printf '%-32s found: %s\n' "$break" "$(grep -m 1 '^VIOLATION' "$work/$break.txt")"
    else
        printf '%-32s MISSED (exit code %d)\n' "$break" $status
        missed+=("$break")
    fi
done
# That program was built with the last break.
rm -f "$target/release/fault-lab"
[ ${#missed[@]} = 0 ]
