#!/usr/bin/env bash
# Runs a private MongoDB in the foreground, in the empty directory DIR, and prints its connection
# string. The server accepts connections soon afterwards. It is mongod, or the router mongos if the
# first option is --configdb.
#
# `mongodb.sh --has-mongod` only reports through its exit code whether mongod is installed.
set -euo pipefail
dir=${1:?usage: mongodb.sh DIR [MONGOD_OPTION...]}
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

port=$("$here/free-port.sh")
echo "mongodb://127.0.0.1:$port"
server=(mongod --dbpath "$dir")
if [ "${2:-}" = --configdb ]; then server=(mongos); fi
exec "${server[@]}" --quiet --logpath "$dir/mongod.log" --bind_ip 127.0.0.1 --port "$port" --nounixsocket "${@:2}"
