# shellcheck shell=bash
# Finds the programs that the tests use. The current directory is the repository's root.

# A shell that is not a login shell may lack rustup's directory. set-up.sh installs into `target`.
export PATH="$PATH:${CARGO_HOME:-${HOME:-/root}/.cargo}/bin:$PWD/target/actionlint/bin:/usr/sbin"

has() { command -v "$1" >/dev/null; }

has_mongodb() { scripts/mongodb.sh --has-mongod; }
