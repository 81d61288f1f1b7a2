#!/usr/bin/env bash
# Runs a command with a private Redis and MongoDB:
#   scripts/with-services.sh cargo run -p seckill
#
# With --cluster, Redis is a cluster of three primaries with a replica each. With --quorum, it is
# three independent servers. They are never restarted, so the URL has `restart_wait=0`. MongoDB is a
# replica set of one member, so it supports transactions.
#
# The command finds the servers in REDIS_URL and MONGODB_URI. If one of these is already set, that
# server is used instead, except that --cluster and --quorum always start Redis. The script exits
# with the command's exit code, and stops only the servers that it started.
# shellcheck disable=SC2317,SC2329 # Traps and `ready` call the functions that look unreachable.
set -euo pipefail
scripts=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)

topology=
if [ "${1:-}" = --cluster ] || [ "${1:-}" = --quorum ]; then
    topology=${1#--}
    shift
fi
if [ $# = 0 ]; then
    echo "usage: $0 [--cluster | --quorum] COMMAND [ARGUMENT...]" >&2
    exit 2
fi

dir=$(mktemp -d)
services=()

clean_up() {
    trap '' INT TERM HUP
    # The servers' data is discarded, so they need no orderly shutdown. KILL also ends a process
    # that is stopped.
    for pid in ${services[@]+"${services[@]}"}; do
        kill -KILL "$pid" 2>/dev/null || true
        wait "$pid" 2>/dev/null || true
    done
    rm -rf "$dir"
}
trap clean_up EXIT
trap 'exit 130' INT
trap 'exit 143' TERM
trap 'exit 129' HUP

# Starts a service in its own process group, so that Ctrl-C reaches only the command, which may
# still need its servers while it shuts down.
start() { # NAME COMMAND...
    local name=$1
    shift
    mkdir -p "$dir/$name"
    set -m
    "$@" >"$dir/$name.out" 2>"$dir/$name.err" </dev/null &
    started=$!
    services+=("$started")
    set +m
}

alive() { kill -0 "$1" 2>/dev/null; }

# Waits until a check succeeds. Fails if the service exits or the time runs out first.
ready() { # PID SECONDS CHECK...
    local pid=$1 deadline=$((SECONDS + $2))
    shift 2
    until "$@"; do
        if ! alive "$pid" || ((SECONDS >= deadline)); then return 1; fi
        sleep 0.05
    done
}

fail() { # NAME
    echo "with-services: $1 did not start:" >&2
    tail -n 20 "$dir/$1.out" "$dir/$1.err" >&2
    exit 1
}

# Whether the server on this port is the process that we started, and not one that took the port
# just before it.
redis_responds() { # PORT PID
    local line
    { exec 3<>"/dev/tcp/127.0.0.1/$1"; } 2>/dev/null || return 1
    printf 'INFO server\r\nQUIT\r\n' >&3
    while IFS= read -r -t 5 line <&3; do
        if [ "$line" = "process_id:$2"$'\r' ]; then
            exec 3<&-
            return 0
        fi
    done
    exec 3<&-
    return 1
}

start_redis() { # NAME [OPTION...]
    local redis=${REDIS_SERVER:-redis-server}
    if ! command -v "$redis" >/dev/null; then
        echo "with-services: $redis is missing: install it (Debian: redis-server), or set REDIS_URL" >&2
        exit 1
    fi
    local port
    for _ in 1 2 3 4 5; do
        port=$("$scripts/free-port.sh")
        start "$1" "$redis" --bind 127.0.0.1 --port "$port" \
            --save '' --appendonly no --dir "$dir/$1" "${@:2}"
        if ready "$started" 30 redis_responds "$port" "$started"; then
            export REDIS_URL=redis://127.0.0.1:$port/
            return
        fi
    done
    fail "$1"
}

cluster_is_up() { # ADDRESS...
    local node
    for node in "$@"; do
        [[ $(redis-cli -p "${node##*:}" cluster info) == *cluster_state:ok* ]] || return 1
    done
}

start_cluster() {
    local number nodes=()
    for number in 1 2 3 4 5 6; do
        start_redis "redis-$number" --cluster-enabled yes --cluster-node-timeout 3000 --repl-diskless-sync-delay 0
        nodes+=("127.0.0.1:${REDIS_URL##*:}")
    done
    nodes=("${nodes[@]%/}")
    redis-cli --cluster create "${nodes[@]}" --cluster-replicas 1 --cluster-yes \
        >"$dir/cluster.out" 2>"$dir/cluster.err" || fail cluster
    ready "$started" 60 cluster_is_up "${nodes[@]}" || fail cluster
}

start_quorum() {
    local number nodes=()
    for number in 1 2 3; do
        start_redis "redis-$number"
        nodes+=("127.0.0.1:${REDIS_URL##*:}")
    done
    nodes=("${nodes[@]%/}")
    REDIS_URL="redis-quorum://${nodes[0]}?node=${nodes[1]}&node=${nodes[2]}&restart_wait=0"
}

start_mongodb() {
    if ! "$scripts/mongodb.sh" --has-mongod; then
        echo "with-services: mongod is missing: run scripts/set-up.sh with micromamba on the PATH, install MongoDB 8 yourself, or set MONGODB_URI" >&2
        exit 1
    fi

    local port
    for _ in 1 2 3; do
        port=$("$scripts/free-port.sh")
        start mongodb "$scripts/mongodb.sh" "$dir/mongodb" "$port" --replSet services
        if ready "$started" 120 grep -qs "Waiting for connections" "$dir/mongodb.out"; then
            export MONGODB_URI=mongodb://127.0.0.1:$port
            "$scripts/mongodb-initiate.sh" "$port" || fail mongodb
            return
        fi
    done
    fail mongodb
}

case $topology in
cluster) start_cluster ;;
quorum) start_quorum ;;
*) [ -n "${REDIS_URL:-}" ] || start_redis redis ;;
esac
[ -n "${MONGODB_URI:-}" ] || start_mongodb

# From here on, signals are forwarded to the command, and this script exits only after the command
# has.
command=
interrupted=
forward() { # SIGNAL EXIT_CODE
    interrupted=$2
    if [ -n "$command" ]; then kill -"$1" -- "$command" 2>/dev/null || true; fi
}
trap 'forward INT 130' INT
trap 'forward TERM 143' TERM
trap 'forward HUP 129' HUP

# The command runs in the background, so that this script can handle a signal at once. Without a
# terminal it gets its own process group, so that a signal also reaches its children. On a terminal
# it stays in our group, where it can read input and receive Ctrl-C. The `trap` undoes the shell's
# default, by which background processes ignore INT and QUIT.
[ -t 0 ] || set -m
(
    trap - INT QUIT
    exec "$@"
) <&0 &
pid=$!
set +m
if [ -t 0 ]; then command=$pid; else command=-$pid; fi
if [ -n "$interrupted" ]; then kill -TERM -- "$command"; fi

# A signal interrupts `wait` before the command has exited, so it is repeated. Waiting inside the
# signal's trap instead can hang.
while
    status=0
    wait "$pid" || status=$?
    [ -n "$interrupted" ] && alive "$pid"
do :; done
exit "${interrupted:-$status}"
