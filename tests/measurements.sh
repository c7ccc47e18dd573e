#!/usr/bin/env bash
# Runs each measuring command of docs/reference/benchmarks.md as briefly as it can, to see that it
# still works.
# The figures mean nothing. Needs root, etcd and micromamba. It has a network of its own.
#
#   tests/measurements.sh     PAXOSD_BIN: the paxosd to test; default the release build
set -euo pipefail

cd -- "$(dirname -- "${BASH_SOURCE[0]}")/.."
export PAXOSD_BIN=${PAXOSD_BIN:-$PWD/target/release/paxosd} PYTHONDONTWRITEBYTECODE=1

if [[ ${1:-} != inside ]]; then
    cargo build --locked --workspace --bin compare
    KUBE_APISERVER=$(tests/kubernetes/tools.sh)/bin/kube-apiserver
    export KUBE_APISERVER
    # scripts/archive.sh cannot install it without a network.
    tests/support/minio.sh
    exec unshare --net tests/measurements.sh inside
fi
ip link set lo up

export COMPARE_BIN=target/debug/compare
compare() { "$COMPARE_BIN" --paxosd "$PAXOSD_BIN" "$@"; }
briefly=(--rounds 1 --seconds 1 --cells write-64)

set -x
compare --only paxosd,etcd "${briefly[@]}"
compare --only paxosd --ten "${briefly[@]}"
compare --only paxosd --three "${briefly[@]}"
compare --only paxosd --keys "${briefly[@]}"
compare --keys --cells targets --rounds 1 --seconds 1 --etcd "$(command -v etcd)"
compare --baseline "$PAXOSD_BIN" --rounds 1 --seconds 1
compare --baseline "$PAXOSD_BIN" --cells get --rounds 1 --seconds 1
compare --store 5000 --page-keys 1000
compare --only paxosd --overwritten 1000 --megabytes-per-second 5 --periods 2 --period-seconds 1
compare --only paxosd --kubernetes "$KUBE_APISERVER" --rounds 1 --seconds 1
compare --only paxosd --failover 1
compare --only paxosd --failover 1 --three
compare --only paxosd --members 1
compare --slow-machines --adaptation-seconds 1 --seconds 1
compare --grown 3000000 --seconds 1
scripts/join.sh 1000000
scripts/keys.py --keys 20000 --overwrite-s 1
scripts/events.py --events 40000
scripts/distance.py --writes 10 --rounds 1
scripts/archive.sh 16 1
scripts/takeover.py --megabytes 1
