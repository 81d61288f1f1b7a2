#!/usr/bin/env bash
# Turns a mongod that was started with --replSet into a replica set of one member, and waits until
# it accepts writes. The script speaks the wire protocol itself, since the server's packages do not
# include mongosh.
set -euo pipefail
export LC_ALL=C
port=${1:?usage: mongodb-initiate.sh PORT}

# Prints a number below 256 as a little-endian int32.
int32() { printf '%b\0\0\0' "\\x$(printf %x "$1")"; }

# Sends `{COMMAND: {}, $db: "admin"}` as an OP_MSG, and prints the reply. The bytes 0 and 1 are
# printed as digits, so that a pattern can match a boolean.
run() { # COMMAND
    local document=$((${#1} + 27)) low high
    {
        # The header has the length, the request's ID, the ID that it responds to and the opcode
        # 2013. It is followed by empty flags and a section of kind 0.
        int32 $((document + 21)) && int32 1 && int32 0 && printf '\xdd\x07\0\0' && int32 0 && printf '\0'
        int32 $document && printf '\x03%s\0\x05\0\0\0\0\x02%s\0\x06\0\0\0admin\0\0' "$1" "\$db"
    } >&3
    # `dd` is used because it never reads ahead.
    read -r low high _ < <(dd bs=1 count=4 <&3 2>/dev/null | od -An -tu1)
    dd bs=1 count=$((low + 256 * high - 4)) <&3 2>/dev/null | tr '\000\001' 01
}

exec 3<>"/dev/tcp/127.0.0.1/$port"
initiated=$(run replSetInitiate)
until [[ $initiated != *errmsg* && $(run hello) == *isWritablePrimary01* ]]; do
    if [[ $initiated == *errmsg* ]] || ((SECONDS >= 60)); then
        echo "mongodb-initiate: the server did not become a primary: $(tr -cd '[:print:]' <<<"$initiated")" >&2
        exit 1
    fi
    sleep 0.05
done
