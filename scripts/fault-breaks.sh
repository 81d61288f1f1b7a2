#!/usr/bin/env bash
# Applies the deliberate bugs in tests/fault-lab/breaks one by one, and exits with 1 unless the fault
# lab finds each within a minute. It skips those that are marked "For: the search". If names are
# given as arguments, it applies only those bugs.
#
# With `--search` as the first argument, the seeded search has to find each bug that
# tests/simulation/README.md lists, by the rule in its row. The variable SEEDS names other seeds.
#
# With `--quick`, the quick tests have to find each bug, except those that tests/README.md lists.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
export PATH="$PATH:${CARGO_HOME:-${HOME:-/root}/.cargo}/bin"

case ${1:-} in
--search | --quick) finder=${1#--} && shift ;;
*) finder=lab ;;
esac

target=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")
work=$target/fault-breaks
sources=$work/source

# Prints the first two cells of the rows of a README's last table, with a tab between them.
rows_of() { # README
    sed -n '/^## Deliberate b/,$ s/^| [^a-z]\([a-z-]*\). | \([^|]*\) |.*/\1\t\2/p' "$1"
}

names_of() { basename --multiple --suffix .patch "$@"; }

default_breaks() {
    local patches=(tests/fault-lab/breaks/*.patch)
    case $finder in
    search) rows_of tests/simulation/README.md | cut --fields 1 ;;
    quick) names_of "${patches[@]}" | grep --invert-match --line-regexp --file <(rows_of tests/README.md | cut --fields 1) ;;
    lab) grep --files-without-match '^For: the search' "${patches[@]}" | while read -r patch; do names_of "$patch"; done ;;
    esac
}

breaks=("$@")
[ $# != 0 ] || mapfile -t breaks < <(default_breaks)

# The bugs are applied to a copy, which shares the compiled dependencies. The copy gets another
# version number, since Cargo would otherwise reuse its broken library for the real workspace.
rm -rf "$work"
mkdir -p "$sources"
git ls-files -z | tar --create --null --files-from - | tar --extract --touch --directory "$sources"
sed --in-place -E 's/^((cache-lock.* )?version = "[^"]+)"/\1-broken"/' "$sources/Cargo.toml"

# Each bug changes a few lines, so an incremental build saves most of the time.
in_copy() { # CARGO-ARGUMENT...
    (cd "$sources" && CARGO_INCREMENTAL=1 CARGO_TARGET_DIR=$target cargo "$@")
}

# The bugs are in the runtime, so the tests of the attribute's compile errors cannot find them.
quick_tests() { # ARGUMENT...
    in_copy test --package={cache-lock-runtime,fork-tests,library-tests} "$@"
}

# A broken program must not stay where the real one is expected.
build_program() { # NAME PROFILE DIRECTORY
    in_copy build --quiet --package "$1" --profile "$2" && mv --force "$target/$3/$1" "$work/$1"
}

build() {
    case $finder in
    search) build_program simulation dev debug ;;
    quick) quick_tests --lib --quiet --no-run ;;
    lab) build_program fault-lab release release ;;
    esac
}

run_search() { # BREAK
    local rule
    rule=$(rows_of tests/simulation/README.md | sed -n "s/^$1\t//p")
    "$work/simulation" --seeds "${SEEDS:-0..300}" --fail-fast ${rule:+--rule "$rule"}
}

run_quick() {
    # The variable lets the test harness stop at its first failure. For the compiler, it would change the build.
    # A bug may also make a test hang.
    local runner="target.'cfg(all())'.runner = ['timeout', '--signal=KILL', '300', 'env', 'RUSTC_BOOTSTRAP=1']"
    local targets

    # The unit tests find half of the bugs, and the others take much longer to build.
    for targets in --lib --tests; do
        quick_tests "$targets" --config "$runner" -- -Z unstable-options --fail-fast || return 1
    done
}

run_lab() { # BREAK
    # A patch may begin with the options that suit it.
    local options=()
    [ "$1" = none ] || read -ra options < <(sed -n 's/^Options: //p' "tests/fault-lab/breaks/$1.patch") || true
    # A second `--stores` would add to the first one.
    [[ " ${options[*]}" == *" --stores"* ]] || options+=(--stores redis)
    "$work/fault-lab" --minutes 1 --seed 1 --output "$work/$1" "${options[@]}"
}

# Any violation or failed test counts as a find below, so there must be none without a bug.
if ! { build && "run_$finder" none; } >"$work/none.txt" 2>&1; then
    echo "The run without a bug has failed: see $work/none.txt" >&2
    exit 1
fi

missed=()
for break in "${breaks[@]}"; do
    patch --quiet --strip 1 --directory "$sources" <"tests/fault-lab/breaks/$break.patch"
    status=0
    { build && "run_$finder" "$break"; } >"$work/$break.txt" 2>&1 || status=$?
    # This also updates the files' modification times, so Cargo builds them again.
    patch --quiet --reverse --strip 1 --directory "$sources" <"tests/fault-lab/breaks/$break.patch"
    if [ $status = 1 ] && find=$(grep -m 1 -E '^VIOLATION|^test .* (FAILED|has been running for over 60 seconds)$' "$work/$break.txt"); then
        printf '%-32s found: %s\n' "$break" "$find"
    else
        printf '%-32s MISSED (exit code %d): see %s\n' "$break" $status "$work/$break.txt"
        missed+=("$break")
    fi
done
[ ${#missed[@]} = 0 ]
