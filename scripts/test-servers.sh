#!/usr/bin/env bash
# Runs the tests that talk to Redis on each of several servers, and prints a table:
#   scripts/test-servers.sh [PATH-OF-A-SERVER...]
# It tests the servers whose paths are given, the installed redis-server, and Redis 6.2, Redis 8.8
# and Valkey 9.1, which micromamba fetches from conda-forge into target/servers. SERVERS=given tests
# only the given servers, and SUITES="access faults" runs only those suites. The TLS tests are
# skipped on a server that was built without TLS.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
# A shell that is not a login shell may lack rustup's directory.
export PATH="$PATH:${CARGO_HOME:-${HOME:-/root}/.cargo}/bin"

cache=$PWD/target/servers
logs=$cache/logs
packages=(redis-server=6.2 redis-server=8.8 valkey-server=9.1)
# The timeout of a suite, in seconds. It only turns a hang into a failure.
suite_timeout=900

fail() {
    echo "test-servers: $*" >&2
    exit 1
}

# Fetches a server, and adds it to `servers`.
fetch() { # PACKAGE=VERSION
    local server
    server=$(scripts/fetch-server.sh "$1") ||
        fail "$1 cannot be fetched from conda-forge; give the paths of servers with SERVERS=given"
    servers+=("$server")
}

# Prints a server's name and version, such as "Redis 7.0.15".
version() { # SERVER
    "$1" --version | sed -En 's/^(Redis|Valkey).* v=([0-9.]+).*/\1 \2/p'
}

# A server that supports TLS complains about the missing certificate.
has_tls() { # SERVER
    local output
    output=$(timeout 10 "$1" --port 0 --tls-port 7999 --dir "$cache" 2>&1 </dev/null) || true
    [[ $output == *'tls-cert-file configured'* ]]
}

# Builds the suites, and prints a line for each with its name, its program and its working
# directory. Each module of `it` counts as a suite.
build() {
    local suite program directory
    programs | while IFS=$'\t' read -r suite program directory; do
        if [ "$suite" = it ]; then
            for suite in $("$program" --list 2>/dev/null | sed -n 's/::.*: test$//p' | sort -u); do
                printf '%s\t%s\t%s\n' "$suite" "$program" "$directory"
            done
        else
            printf '%s\t%s\t%s\n' "$suite" "$program" "$directory"
        fi
    done | sort
}

programs() {
    cargo test --no-run --message-format=json-render-diagnostics --all-features \
        -p cache-lock -p cache-lock-cli -p cache-lock-runtime -p test-support --lib --tests |
        python3 -c '
import json, os, sys
for line in sys.stdin:
    message = json.loads(line)
    program = message.get("executable")
    if message["reason"] != "compiler-artifact" or not program or not message["profile"]["test"]:
        continue
    home = os.path.dirname(message["manifest_path"])
    name = message["target"]["name"]
    package = os.path.basename(home)
    # These suites start no Redis server or acquire no lock.
    if name in ("cache-lock", "pages", "cache_lock", "test_support", "mongo"):
        continue
    print("runtime" if name == "cache_lock_runtime" else "test-support:" + name if package == "support" else name, program, home, sep="\t")
'
}

# Prints the tests of one module of `it`.
tests_of() { # MODULE PROGRAM
    "$2" --list 2>/dev/null | sed -n "s/^\($1::.*\): test\$/\1/p"
}

case "${1:-}" in
-*)
    sed -n '2,/^set /{s/^# \{0,1\}//p}' "$0"
    exit 2
    ;;
esac
servers=("$@")
for server in "$@"; do
    [ -n "$(version "$server" 2>/dev/null)" ] || fail "$server is no Redis or Valkey"
done
mkdir -p "$logs"
if [ "${SERVERS:-all}" != given ]; then
    for package in "${packages[@]}"; do fetch "$package"; done
    if installed=$(command -v redis-server); then servers+=("$installed"); fi
fi
[ ${#servers[@]} != 0 ] || fail "no server is given"

suites=$(build)
if [ -n "${SUITES:-}" ]; then
    suites=$(grep -E "^(${SUITES// /|})	" <<<"$suites") || fail "there is no suite $SUITES; the suites are the modules of tests/it, the other files of tests/, \`exec\`, \`operator\`, \`runtime\` and \`test-support:*\`"
fi

# Runs a suite on a server, and sets `cell` to its counts: passed/failed/left out.
run() { # SUITE PROGRAM DIRECTORY SERVER LOG
    local suite=$1 program=$2 directory=$3 log=$5 which=() others=0 status=0
    if [[ $program = */it-* ]]; then
        mapfile -t which < <(tests_of "$suite" "$program")
        others=$(($("$program" --list 2>/dev/null | grep -c ': test$') - ${#which[@]}))
        which=(--exact "${which[@]}")
    fi
    if [ "$tls" = no ]; then
        case $suite in
        tls)
            cell="0/0/$(tests_of tls "$program" | wc -l)"
            return
            ;;
        test-support:redis) which=(--skip tls_is_served) ;;
        esac
    fi
    (cd "$directory" && REDIS_SERVER=$4 CARGO_MANIFEST_DIR=$directory \
        timeout --kill-after 10 "$suite_timeout" "$program" ${which[@]+"${which[@]}"}) \
        >"$log" 2>&1 </dev/null || status=$?
    # Only the last result counts, since a test may print the result of its child process.
    cell=$(sed -En 's/^test result: .* ([0-9]+) passed; ([0-9]+) failed; ([0-9]+) ignored; .* ([0-9]+) filtered.*/\1 \2 \3 \4/p' "$log" |
        tail -n 1 | awk -v others="$others" '{ print $1 "/" $2 "/" $3 + $4 - others }')
    if [ $status = 124 ]; then
        cell=hangs
    elif [ -z "$cell" ]; then
        cell="dies:$status"
    fi
    if [ $status != 0 ]; then
        failures+=("$version, $suite:")
        while read -r name; do failures+=("    $name"); done < <(sed -n 's/^test \(.*\) \.\.\. FAILED$/\1/p' "$log")
        failures+=("    see ${log#"$PWD"/}")
    fi
}

failures=()
table="suite $(cut -f 1 <<<"$suites" | tr '\n' ' ')"
for server in "${servers[@]}"; do
    # The path is made absolute without resolving symlinks. Debian's redis-server is a link to a
    # binary that chooses its role by the name it is called by.
    server=$(cd "$(dirname "$server")" && pwd)/$(basename "$server")
    version=$(version "$server") || version=
    [ -n "$version" ] || fail "$server is not Redis or Valkey"
    if has_tls "$server"; then tls=yes; else tls=no; fi
    printf '\n== %s (%s)%s\n' "$version" "$server" "$([ $tls = yes ] || echo ', without TLS')"
    column=${version/ /-}$([ $tls = yes ] || echo '*')
    while IFS=$'\t' read -r suite program directory; do
        start=$SECONDS
        run "$suite" "$program" "$directory" "$server" \
            "$logs/${version/ /-}-${suite/:/-}.log"
        printf '%-26s %s, %d s\n' "$suite" "$cell" $((SECONDS - start))
        column+=" $cell"
    done <<<"$suites"
    table+=$'\n'$column
done

printf '\n== Passed/failed/left out; a server with a * has no TLS\n'
awk '{ for (i = 1; i <= NF; i++) cell[i, NR] = $i; if (NF > rows) rows = NF }
    END {
        for (i = 1; i <= rows; i++) {
            printf "%-26s", cell[i, 1]
            for (j = 2; j <= NR; j++) printf " %16s", cell[i, j]
            print ""
        }
    }' <<<"$table"
if [ ${#failures[@]} != 0 ]; then
    printf '\n== FAILED\n'
    printf '%s\n' "${failures[@]}"
    exit 1
fi
printf '\n== All passed\n'
