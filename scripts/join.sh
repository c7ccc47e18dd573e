#!/usr/bin/env bash
# Shows how soon a new learner serves in a cluster with many values. It fills a local cluster whose
# learners keep only the newest values, deletes the directory of one learner, starts it again, and
# waits until it answers a linearizable read.
#
#   scripts/join.sh [VALUES [KEPT]]    default: ten million values, of which 100,000 are kept
#
# It needs a release build, or another program in PAXOSD_BIN, and no other cluster on this machine.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."

bin=${PAXOSD_BIN:-target/release/paxosd}
values=${1:-10000000} kept=${2:-100000}
# How long it may take to write the values.
fill_s=200
data=$(mktemp -d)
export PAXOSD_CONFIG=$data/cluster.dev.yaml

stop() {
    "$bin" dev stop --data "$data" >/dev/null 2>&1 || true
    wait
    rm -rf -- "$data"
}
trap stop EXIT

number() { "$bin" get "$1" '/view-logs?limit=0' --pick "/$2"; }

# until_true SECONDS COMMAND...: repeats the command until it succeeds.
until_true() {
    local until=$((SECONDS + $1))
    shift
    until "$@" >/dev/null 2>&1; do
        if ((SECONDS >= until)); then
            printf 'waited too long for: %s\n' "$*" >&2
            return 1
        fi
        sleep 0.02
    done
}

has_deleted() { (($(number learner1 oldest_index) > values - 5 * kept)); }

# peak NODE: the most memory that it has used, in MB.
peak() {
    local pid
    pid=$(<"$data/run/$1.pid")
    awk '/^VmHWM/ { printf "%d", $2 / 1024 }' "/proc/$pid/status"
}

PAXOSD_CONFIG=config/cluster.yaml PAXOSD__LEARNER__RETAIN_VALUES=$kept \
    "$bin" dev --data "$data" >"$data/dev.log" 2>&1 &
until_true 30 "$bin" send 1

begun=$SECONDS
while (($(number learner1 delivered_index) < values)); do
    if ((SECONDS - begun > fill_s)); then
        printf 'the values were not written within %s s\n' "$fill_s" >&2
        exit 1
    fi
    "$bin" bench write --append-to-list --clients 8 --values 1000 --requests 1000 >/dev/null
done
printf '%s values written in %s s\n' "$(number learner1 delivered_index)" $((SECONDS - begun))
until_true 60 has_deleted

"$bin" dev kill learner2 --data "$data" >/dev/null
rm -rf -- "$data/learner2"
# From here on, the peak is that of the transfer.
echo 5 >"/proc/$(<"$data/run/learner1.pid")/clear_refs"
begun=${EPOCHREALTIME/[^0-9]/}
"$bin" dev start learner2 --data "$data" >/dev/null
until_true 60 "$bin" read --node learner2 --limit 1
took=$(((${EPOCHREALTIME/[^0-9]/} - begun) / 1000))
printf 'a new learner serves after %s ms, with the values from index %s to %s\n' \
    "$took" "$(number learner2 oldest_index)" "$(number learner2 delivered_index)"
printf 'most memory: %s MB in the learner that sends, %s MB in the new one\n' \
    "$(peak learner1)" "$(peak learner2)"
((took <= 5000)) || { printf 'that is more than 5 s\n' >&2; exit 1; }
