#!/usr/bin/env bash
# Measures continuous backup on three machines of this host: what it costs writers, the memory of
# the archiver, and the time of a restore. The archive is in a MinIO on this host too.
#
#   scripts/archive.sh [MIB [ROUNDS]]    so many MiB of keys with random text; default 2048, and 3
#
# PAXOSD_BIN: the paxosd to measure; default the release build.
set -euo pipefail

root=$(cd -- "$(dirname -- "${BASH_SOURCE[0]}")/.." && pwd)
mib=${1:-2048} rounds=${2:-3}
if [[ ! $mib$rounds =~ ^[0-9]+$ ]]; then
    sed -n '2,7s/^# \?//p' "$0"
    exit 2
fi
paxosd=$(realpath -- "${PAXOSD_BIN:-$root/target/release/paxosd}")
"$root/tests/support/minio.sh"
work=$(mktemp -d)
trap 'jobs -pr | xargs -r kill; wait; rm -r -- "$work"' EXIT
cd "$work"

export PAXOSD_CONFIG=cluster.yaml AWS_ENDPOINT_URL=http://127.0.0.61:9000
export AWS_ACCESS_KEY_ID=tester AWS_SECRET_ACCESS_KEY=test-secret
archive=(s3://backups/paxos --key-file key)

soon() {
    local deadline=$((SECONDS + 600))
    until "$@" &>/dev/null; do
        ((SECONDS < deadline)) || "$@"
        sleep 0.2
    done
}

start_machines() {
    machines=()
    for number in 1 2 3; do
        "$paxosd" run --name "machine$number" 2>>machines.log &
        machines+=("$!")
    done
    soon "$paxosd" keys put ready yes
}

start_archiver() {
    : >archiver.log
    "$paxosd" archive run "${archive[@]}" 2>archiver.log &
    archiver=$!
}

stop() { kill "$@" && wait "$@"; }

# writes LABEL: 64 callers put small keys.
writes() {
    printf '\n%s:\n' "$1"
    "$paxosd" bench write --api etcd-grpc --seconds 10
}

printf '%s\n' 'data_dir: data' "keys: {max_bytes: $(((2 * mib + 1024) << 20))}" machines: >cluster.yaml
for number in 1 2 3; do
    printf '  - {name: machine%s, number: %s, host: 127.0.0.6%s}\n' "$number"{,,}
done >>cluster.yaml
"$paxosd" token >key
"$root/tests/support/minio.sh" "${AWS_ENDPOINT_URL#*//}" "$work/s3" &>s3.log &
soon curl --fail "$AWS_ENDPOINT_URL/minio/health/cluster"
start_machines
head -c "$((mib * 768))K" /dev/urandom | base64 --wrap 4096 |
    awk '{ printf "{\"key\":\"k/%d\",\"value\":\"%s\"}\n", NR, $0 }' |
    "$paxosd" keys import - --timeout-ms 60000

for ((round = 0; round < rounds; round++)); do
    writes 'without an archiver'
    began=$SECONDS
    start_archiver
    writes 'during a base'
    soon grep ' is complete' archiver.log
    printf '\nthe base was complete after %s s\n' $((SECONDS - began))
    writes 'with increments'
    awk '/^VmHWM/ { printf "\nthe archiver took at most %d MiB\n", $2 / 1024 }' "/proc/$archiver/status"
    stop "$archiver"
done

stop "${machines[@]}"
rm -r data
began=$SECONDS
"$paxosd" restore "${archive[@]}" --name machine1
printf '\nthe restore took %s s\n' $((SECONDS - began))
start_machines
printf 'the first write was confirmed after %s s\n' $((SECONDS - began))
