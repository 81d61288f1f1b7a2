#!/usr/bin/env bash
# Installs what `scripts/test.sh` needs when it is run with the same arguments. That requires root
# and apt. Without them, this script lists what is missing and fails.
set -euo pipefail

has() { command -v "$1" >/dev/null; }

if ! has cargo; then
    echo "missing: Rust; see https://rustup.rs" >&2
    exit 1
fi

target=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)/target
packages=()
has cc || packages+=(build-essential)
has redis-server || packages+=(redis-server)
has openssl || packages+=(openssl)
# The tests check that redis-py's lock and ours exclude each other. Only Debian's own interpreter
# sees Debian's package.
python3 -c 'import redis' 2>/dev/null || /usr/bin/python3 -c 'import redis' 2>/dev/null ||
    packages+=(python3-redis)
if [ "${1:-}" = --all ]; then
    if ! cargo fmt --version >/dev/null 2>&1 || ! cargo clippy --version >/dev/null 2>&1; then
        echo "missing: rustfmt and clippy; run: rustup component add rustfmt clippy" >&2
        exit 1
    fi
    has shellcheck || packages+=(shellcheck)
    if ! has actionlint && ! has "$target/actionlint/bin/actionlint" && has micromamba; then
        micromamba create --quiet --yes --prefix "$target/actionlint" --override-channels --channel conda-forge actionlint
    fi
fi
if [ $# != 0 ]; then
    # The booking service's tests need a browser for its web page, and Prometheus for its metrics.
    has chromium || has google-chrome || packages+=(chromium fonts-dejavu-core)
    has chromedriver || packages+=(chromium-driver)
    has prometheus || packages+=(prometheus)
fi
if [ "${1:-}" = --soak ]; then
    has haproxy || packages+=(haproxy)
    has ip || packages+=(iproute2)
    has nft || packages+=(nftables)
    has nutcracker || packages+=(nutcracker)
fi
# Debian has no MongoDB package, so it comes from conda-forge.
mongodb=$target/mongodb
PATH=$PATH:$mongodb/bin
if ! has mongod && has micromamba; then
    echo "installing MongoDB into target/mongodb"
    if ! micromamba create --quiet --yes --prefix "$mongodb" --override-channels --channel conda-forge \
        mongodb=8 || ! "$mongodb/bin/mongod" --version >/dev/null; then
        echo "MongoDB cannot be installed; the tests use its stand-in" >&2
        rm -rf "$mongodb"
    fi
fi
# The MongoDB stand-in needs Java and Maven.
if ! has mongod; then
    has javac || packages+=(default-jdk-headless)
    has mvn || packages+=(maven)
fi

if [ ${#packages[@]} = 0 ]; then
    echo "nothing is missing"
    exit
fi
if [ "$(id -u)" != 0 ] || ! has apt-get; then
    echo "missing Debian packages: ${packages[*]}" >&2
    if has apt-get; then echo "install them: sudo apt-get install ${packages[*]}" >&2; fi
    exit 1
fi
echo "installing ${packages[*]}"
export DEBIAN_FRONTEND=noninteractive
apt-get update -qq
apt-get install -y -qq --no-install-recommends "${packages[@]}" >/dev/null
