#!/usr/bin/env bash
# Runs the tests of the crate etcd-client against paxosd, unchanged, from its package. They call
# localhost:2379, so they get a network of their own. Needs root, and protoc.
#
#   tests/etcd-client/run.sh     PAXOSD_BIN: the paxosd to test; default the release build
set -euo pipefail

cd -- "$(dirname -- "${BASH_SOURCE[0]}")/../.."
version=0.21.1
paxosd=$(realpath -- "${PAXOSD_BIN:-target/release/paxosd}")
crate=${TMPDIR:-/tmp}/paxosd-etcd-client-$version

# docs/internals/testing.md says which these are.
left_out=(test_cluster test_move_leader)

if [[ ${1:-} != inside ]]; then
    command -v protoc >/dev/null || {
        printf 'protoc is missing (Debian: apt-get install protobuf-compiler)\n' >&2
        exit 1
    }
    if [[ ! -d $crate ]]; then
        cargo info --quiet "etcd-client@$version" >/dev/null
        sources=("${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/"etcd-client-$version")
        cp -r "${sources[0]}" "$crate"
    fi
    cargo test --locked --manifest-path "$crate/Cargo.toml" --test client --test namespace --no-run
    exec unshare --net --pid --fork --kill-child --mount-proc tests/etcd-client/run.sh inside
fi

ip link set lo up
data=$(mktemp -d)
trap '"$paxosd" dev stop --data "$data/nodes" >/dev/null; rm -r -- "$data"' EXIT
sed 's/api_port: 6001/api_port: 2379/' config/cluster.yaml >"$data/cluster.yaml"
"$paxosd" token >"$data/node.key"
export PAXOSD__API__USERS=true PAXOSD__API__NODE_KEY_FILE=$data/node.key
"$paxosd" dev --config "$data/cluster.yaml" --data "$data/nodes" >/dev/null &
for _ in {1..100}; do
    ! "$paxosd" keys put first value --url 127.0.0.1:2379 >/dev/null 2>&1 || break
    sleep 0.2
done
cargo test --frozen --manifest-path "$crate/Cargo.toml" --test client --test namespace -- \
    --test-threads 1 --include-ignored "${left_out[@]/#/--skip=}"
