#!/usr/bin/env bash
# Runs both clients through a failover, in a Python for Windows under Wine (check.py).
#
#   tests/windows/wine.sh [BASE_PORT]
#
# It needs Linux on x86-64, wine, micromamba and the network. Everything is in a temporary folder.
set -euo pipefail
cd "$(dirname "$0")/../.."
PYTHON_VERSION=3.12

for program in wine wineserver micromamba; do
    if ! command -v "$program" >/dev/null; then
        echo "$0: this needs $program; see docs/CONTRIBUTING.md" >&2
        exit 69
    fi
done

folder=$(mktemp -d)
export WINEPREFIX=$folder/wine WINEDEBUG=-all
export WINEDLLOVERRIDES="mscoree,mshtml,winemenubuilder.exe=" # no downloads and no menu entries
unset RAFTCACHE_ENDPOINTS RAFTCACHE_KEY

cluster() {
    bin/cluster --file "$folder/cluster.yaml" "$@"
}

clean_up() {
    wineserver --kill 2>/dev/null || : # only the programs of this WINEPREFIX
    [ ! -d "$folder/.cluster" ] || cluster down --wipe >/dev/null
    rm -rf "$folder"
}
trap clean_up EXIT

micromamba create --quiet --yes --prefix "$folder/python" --channel conda-forge \
    --platform win-64 "python=$PYTHON_VERSION"
# pip evaluates markers for this host, so it would leave out colorama, which pytest needs there.
python3 -m pip install --quiet --disable-pip-version-check --no-compile -c bin/constraints.txt \
    --platform win_amd64 --python-version "$PYTHON_VERSION" --only-binary :all: \
    --target "$folder/python/Lib/site-packages" '.[cluster,testing]' colorama
wine winecfg -v win10

echo "base_port: ${1:-auto}" >"$folder/cluster.yaml"
cluster up >/dev/null
eval "$(cluster env)"
: | wine "$folder/python/python.exe" -W error tests/windows/check.py --failover 2>&1 |
    while IFS= read -r line; do
        echo "$line"
        case $line in "kill the leader now"*) cluster kill leader </dev/null ;; esac
    done
