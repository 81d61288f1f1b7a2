#!/usr/bin/env bash
# Runs the tests of the library and the command on each of several servers:
#   scripts/test-servers.sh [PATH-OF-A-SERVER...]
# It tests the servers whose paths are given, and Redis 6.2, Redis 8.8 and Valkey 9.1, which
# micromamba fetches from conda-forge into target/servers. SERVERS=given tests only the given
# servers, and SUITES="access outages" runs only the tests with one of these words in their path.
# For a server that was built without TLS, set SUITES="--skip tls".
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
# A shell that is not a login shell may lack rustup's directory.
export PATH="$PATH:${CARGO_HOME:-${HOME:-/root}/.cargo}/bin"

fail() {
    echo "test-servers: $*" >&2
    exit 1
}

tests() { # ARGUMENT...
    # shellcheck disable=SC2086 # Each word of SUITES is an argument.
    cargo test --package={cache-lock,cache-lock-cli,cache-lock-runtime,library-tests,test-support} \
        --all-features --tests --no-fail-fast -- ${SUITES:-} "$@" </dev/null
}

servers=()
for server in "$@"; do
    [ -x "$server" ] || fail "$server is not a program; usage: $0 [PATH-OF-A-SERVER...]"
    # Symlinks are kept, since Debian's redis-server chooses its role by the name it is called by.
    servers+=("$(cd "$(dirname "$server")" && pwd)/$(basename "$server")")
done

if [ "${SERVERS:-all}" != given ]; then
    for package in redis-server=6.2 redis-server=8.8 valkey-server=9.1; do
        servers+=("$(scripts/fetch-server.sh $package)") ||
            fail "$package cannot be fetched; give the paths of servers with SERVERS=given"
    done
fi
[ ${#servers[@]} != 0 ] || fail "no server is given"

names=$(tests --list)
[[ $names = *": test"* ]] || fail "no test matches SUITES"

failed=()
for server in "${servers[@]}"; do
    printf '\n== %s\n' "$("$server" --version)"
    REDIS_SERVER=$server tests --quiet || failed+=("$server")
done

[ ${#failed[@]} = 0 ] || fail "tests have failed on ${failed[*]}"
printf '\n== All passed\n'
