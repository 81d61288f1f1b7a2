#!/usr/bin/env bash
# Installs the servers of the examples, or what a mode of `scripts/test.sh` uses. That requires root
# and apt. Without them, this script lists what is missing. It fails only without Rust, a C23 compiler
# or Redis, or if the variable CI is set.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
# shellcheck source=scripts/programs.sh
. scripts/programs.sh

usage() {
    echo "usage: scripts/set-up.sh                    installs Redis and MongoDB"
    echo "       scripts/set-up.sh --quick            installs what plain scripts/test.sh uses"
    echo "       scripts/set-up.sh --all | --soak     installs what scripts/test.sh uses in that mode"
}
mode=$*
case $mode in
"" | --quick | --all | --soak) ;;
-h | --help) usage && exit ;;
*) usage >&2 && exit 2 ;;
esac

redis=${REDIS_SERVER:-redis-server}
missing=
apt=()
dnf=
brew=

# An empty name means that the system has no such package.
lacks() { # PROGRAM APT DNF BREW
    missing+=" $1"
    apt+=("$2")
    dnf+=${3:+ $3}
    brew+=${4:+ $4}
}

wants() { has "$1" || lacks "$@"; }

from_conda() { # DIRECTORY PACKAGE PROGRAM
    local prefix=$PWD/target/$1
    has micromamba || return 0

    echo "installing $2 into target/$1"
    if ! micromamba create --quiet --yes --prefix "$prefix" --override-channels --channel conda-forge "$2" ||
        ! "$prefix/bin/$3" --version >/dev/null; then
        echo "$2 cannot be installed" >&2
        rm -rf "$prefix"
    fi
}

# Reports a missing program that apt cannot install.
lacks_unpackaged() { # PROGRAM BREW
    echo "missing: $1; put micromamba on the PATH and run this script again, or on macOS: brew install $2"
    fail_in_ci
}

fail_in_ci() {
    [ -n "${CI:-}" ] || return 0

    echo "the variable CI is set, so nothing may be missing" >&2
    exit 1
}

install() {
    echo "installing ${apt[*]}"
    export DEBIAN_FRONTEND=noninteractive
    apt-get update -qq && apt-get install -y -qq --no-install-recommends "${apt[@]}" >/dev/null
}

# The tests compile small libraries for LD_PRELOAD.
check_c23() {
    cc -std=c23 -fsyntax-only -x c - <<<'static_assert(true);' 2>/dev/null && return

    echo "the C compiler \`cc\` lacks C23; put GCC 16 first on the PATH, for example from conda-forge's package gcc=16" >&2
    exit 1
}

if ! has cargo; then
    echo "missing: Rust; see https://rustup.rs" >&2
    exit 1
fi

if [ -n "${REDIS_SERVER:-}" ] && ! has "$redis"; then
    echo "REDIS_SERVER is \`$redis\`, which is not a program; correct or unset it" >&2
    exit 1
fi

wants cc build-essential gcc ""
wants "$redis" redis-server redis redis

if [ "$mode" != --quick ]; then
    wants openssl openssl openssl openssl

    # The tests check that redis-py's lock and ours exclude each other. Only Debian's own interpreter
    # sees Debian's package.
    python3 -c 'import redis' 2>/dev/null || /usr/bin/python3 -c 'import redis' 2>/dev/null ||
        lacks redis-py python3-redis python3-redis ""

    # Debian and Fedora have no MongoDB package.
    has_mongodb || from_conda mongodb mongodb=8 mongod
    has_mongodb || lacks_unpackaged mongod mongodb/brew/mongodb-community
fi

if [ "$mode" = --all ]; then
    if ! cargo fmt --version >/dev/null 2>&1 || ! cargo clippy --version >/dev/null 2>&1; then
        echo "missing: rustfmt and clippy; run: rustup component add rustfmt clippy" >&2
        exit 1
    fi

    # Debian keeps the server's programs off the PATH.
    compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null || wants initdb postgresql postgresql-server postgresql

    wants shellcheck shellcheck ShellCheck shellcheck
    wants luacheck lua-check "" luacheck
    has actionlint || from_conda actionlint actionlint actionlint
    has actionlint || lacks_unpackaged actionlint actionlint
fi

if [ "$mode" = --all ] || [ "$mode" = --soak ]; then
    # The booking service's tests need a browser for its web page, and Prometheus for its metrics.
    if ! has chromium && ! has google-chrome; then
        lacks chromium chromium chromium google-chrome
        apt+=(fonts-dejavu-core)
    fi
    wants chromedriver chromium-driver chromedriver chromedriver
    wants prometheus prometheus prometheus prometheus
fi

if [ "$mode" = --soak ]; then
    wants haproxy haproxy haproxy haproxy
    wants nutcracker nutcracker "" ""
    wants ip iproute2 iproute ""
    wants nft nftables nftables ""
fi

if [ -z "$missing" ]; then
    echo "no system package is missing"
    check_c23
    exit
fi
if [ "$(id -u)" = 0 ] && has apt-get && install; then
    check_c23
    exit
fi

echo "missing:$missing"
echo "  Debian, Ubuntu: sudo apt-get install ${apt[*]}"
[ -z "$dnf" ] || echo "  Fedora:         sudo dnf install$dnf"
[ -z "$brew" ] || echo "  macOS:          brew install$brew"
[[ $missing != *redis-py* ]] || echo "  redis-py is also on PyPI: python3 -m pip install redis"

for required in "$redis" cc; do
    if ! has "$required"; then
        echo "the tests cannot run without $required" >&2
        exit 1
    fi
done
check_c23
fail_in_ci
echo "the tests that need these are left out"
