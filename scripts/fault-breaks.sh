#!/usr/bin/env bash
# Applies the deliberate bugs in tests/fault-lab/breaks one by one, and exits with 1 unless the fault
# lab finds each within a minute. It skips those that are marked "For: the search". If names are
# given as arguments, it applies only those bugs.
#
# With `--search` as the first argument, the seeded search has to find each bug, within the seeds
# that the variable SEEDS names. By default it gets the bugs that tests/simulation/README.md lists.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
export PATH="$PATH:${CARGO_HOME:-${HOME:-/root}/.cargo}/bin"

package=fault-lab
profile=release
if [ "${1:-}" = --search ]; then
    shift
    package=simulation
    profile=debug
fi

target=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")
work=$target/fault-breaks
sources=$work/source
breaks=("$@")
if [ $# = 0 ] && [ $package = simulation ]; then
    mapfile -t breaks < <(sed -n '/^## Deliberate breaks/,$ s/^| [^a-z]\([a-z-]*\). | .*/\1/p' tests/simulation/README.md)
elif [ $# = 0 ]; then
    mapfile -t breaks < <(grep --files-without-match '^For: the search' tests/fault-lab/breaks/*.patch)
    breaks=("${breaks[@]##*/}")
    breaks=("${breaks[@]%.patch}")
fi

# The bugs are applied to a copy, which shares the compiled dependencies. The copy gets another
# version number, since Cargo would otherwise reuse its broken library for the real workspace.
rm -rf "$work"
mkdir -p "$sources"
git ls-files -z | tar --create --null --files-from - | tar --extract --touch --directory "$sources"
sed --in-place -E 's/^((cache-lock.* )?version = "[^"]+)"/\1-broken"/' "$sources/Cargo.toml"

build() {
    # Each bug changes a few lines, so an incremental build saves most of the time.
    local cargo=(env CARGO_INCREMENTAL=1 cargo build)
    [ $profile = debug ] || cargo+=(--release)

    (cd "$sources" && "${cargo[@]}" --quiet --package $package --target-dir "$target") || return
    # A broken program must not stay where the real one is expected.
    rm -f "$work/$package"
    mv "$target/$profile/$package" "$work/$package"
}

run() { # BREAK
    if [ $package = simulation ]; then
        "$work/simulation" --seeds "${SEEDS:-0..300}" --fail-fast
        return
    fi

    # A patch may begin with the options that suit it.
    local options=()
    [ "$1" = none ] || read -ra options < <(sed -n 's/^Options: //p' "tests/fault-lab/breaks/$1.patch") || true
    # A second `--stores` would add to the first one.
    [[ " ${options[*]}" == *" --stores"* ]] || options+=(--stores redis)
    "$work/fault-lab" --minutes 1 --seed 1 --output "$work/$1" "${options[@]}"
}

# Any violation counts as a find below, so there must be none without a bug.
if ! { build && run none; } >"$work/none.txt" 2>&1; then
    echo "The run without a bug has failed: see $work/none.txt" >&2
    exit 1
fi

missed=()
for break in "${breaks[@]}"; do
    patch --quiet --strip 1 --directory "$sources" <"tests/fault-lab/breaks/$break.patch"
    status=0
    { build && run "$break"; } >"$work/$break.txt" 2>&1 || status=$?
    # This also updates the files' modification times, so Cargo builds them again.
    patch --quiet --reverse --strip 1 --directory "$sources" <"tests/fault-lab/breaks/$break.patch"
    if [ $status = 1 ] && grep -q '^VIOLATION' "$work/$break.txt"; then
        printf '%-32s found: %s\n' "$break" "$(grep -m 1 '^VIOLATION' "$work/$break.txt")"
    else
        printf '%-32s MISSED (exit code %d): see %s\n' "$break" $status "$work/$break.txt"
        missed+=("$break")
    fi
done
[ ${#missed[@]} = 0 ]
