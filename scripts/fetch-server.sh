#!/usr/bin/env bash
# Fetches a server from conda-forge into target/servers, unless it is already there, and prints its
# path:
#   scripts/fetch-server.sh redis-server=8.8
# No Linux distribution offers these versions side by side. A second argument names the server's
# program, if that differs from its package.
set -euo pipefail
package=${1:?usage: fetch-server.sh PACKAGE=VERSION [PROGRAM]}
prefix=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)/target/servers/${package/=/-}
server=$prefix/bin/${2:-${package%=*}}

if ! [ -x "$server" ]; then
    if ! command -v micromamba >/dev/null; then
        echo "fetch-server: micromamba is missing" >&2
        exit 1
    fi

    # With `--quiet`, micromamba does not say why it fails.
    if ! micromamba create --quiet --yes --prefix "$prefix" --override-channels --channel conda-forge "$package" >&2; then
        echo "fetch-server: cannot install $package; list the versions with: micromamba search --channel conda-forge ${package%=*}" >&2
        exit 1
    fi
fi
echo "$server"
