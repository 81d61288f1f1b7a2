#!/usr/bin/env bash
# Runs a private MongoDB in the foreground, in the empty directory DIR, and logs to standard output.
# It is mongod, or the router mongos if the first option is --configdb.
#
# The server is ready once it has logged "Waiting for connections". An open port does not show that,
# since another server may have taken the port first.
#
# `mongodb.sh --has-mongod` only reports through its exit code whether mongod is installed.
set -euo pipefail
usage="usage: mongodb.sh DIR PORT [MONGOD_OPTION...]"
dir=${1:?$usage}
here=$(dirname "${BASH_SOURCE[0]}")
# set-up.sh installs MongoDB here.
PATH=$PATH:$here/../target/mongodb/bin

has_mongod() { command -v mongod >/dev/null; }
if [ "$1" = --has-mongod ]; then
    has_mongod
    exit
fi
if ! has_mongod; then
    echo "mongod is missing; scripts/set-up.sh installs it, or says how to" >&2
    exit 1
fi

port=${2:?$usage}
server=(mongod --dbpath "$dir")
if [ "${3:-}" = --configdb ]; then server=(mongos); fi
exec "${server[@]}" --quiet --bind_ip 127.0.0.1 --port "$port" --nounixsocket "${@:3}"
