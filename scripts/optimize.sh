#!/usr/bin/env bash
# Builds paxosd as it is shipped, optimised by a profile: it builds the program with counters, runs
# clusters under load on this machine, and builds it again with the results. This takes two release
# builds and about a minute.
set -euo pipefail

cd -- "$(dirname -- "${BASH_SOURCE[0]}")/.."

seconds=${OPTIMIZE_SECONDS:-3}
target=${CARGO_TARGET_DIR:-target}
[[ $target == /* ]] || target=$PWD/$target

usage() {
    cat <<TEXT
Usage: scripts/optimize.sh

Builds target/optimized/release/paxosd, optimised by a profile of paxosd at work.

Needs Linux, Rust with its component llvm-tools, and a C compiler. Two clusters run for a while, on
ports 23001 to 27001 and 2901 to 29010 of the loopback.

Environment:
  OPTIMIZE_SECONDS   how long each load lasts; default 3
  OPTIMIZE_TRIAL     if set, only tries the steps on a debug build, which replaces the fast one
  CARGO_TARGET_DIR   where Cargo builds; default target
  RUSTFLAGS          further flags of the compiler
TEXT
}

fail() {
    printf 'optimize.sh: %s\n' "$1" >&2
    exit 1
}

say() { printf 'optimize.sh: %s\n' "$1"; }

case ${1:-} in
    '') ;;
    -h | --help)
        usage
        exit
        ;;
    *)
        usage >&2
        exit 2
        ;;
esac

command -v cargo >/dev/null || fail "cargo is missing: install Rust, see https://rustup.rs"
host=$(rustc -vV | sed -n 's/^host: //p')
profdata=$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata
[[ -x $profdata ]] || fail "$profdata is missing; rustup component add llvm-tools"

work=$(mktemp -d)
servers=()
clean_up() {
    # The nodes end together with the `paxosd dev` that started them.
    ((${#servers[@]} == 0)) || kill "${servers[@]}" 2>/dev/null || true
    rm -rf -- "$work"
}
trap clean_up EXIT

# build NAME FLAG...: builds the program into NAME/release.
build() {
    local flags encoded
    if [[ -z ${OPTIMIZE_TRIAL:-} ]]; then
        # Cargo splits RUSTFLAGS at spaces, which the paths in our flags may contain. It splits
        # CARGO_ENCODED_RUSTFLAGS at the unit separator instead.
        read -ra flags <<<"${RUSTFLAGS:-}"
        printf -v encoded '%s\037' "${flags[@]}" "${@:2}"
        CARGO_ENCODED_RUSTFLAGS=${encoded%?} CARGO_TARGET_DIR=$target/$1 \
            cargo build --profile dist --locked --bin paxosd
        install -D -t "$target/$1/release" "$target/$1/dist/paxosd"
    else
        # Only main.rs gets the flags, so both builds share everything else.
        cargo rustc --locked -p paxosd --bin paxosd -- "${@:2}"
        install -D -t "$target/$1/release" "$target/debug/paxosd"
    fi
}

say "building with counters"
counts=$target/counting/counts
rm -rf -- "$counts"
build counting "-Cprofile-generate=$counts"
counting=$target/counting/release/paxosd

config=$work/cluster.yaml

# Both clusters have ports of their own, so they can run beside another one.
start_nodes() {
    export PAXOSD_ENDPOINTS=http://127.0.0.1:26001,http://127.0.0.1:26002
    sed -E 's/id: *([0-9]+),(.*)api_port: ([0-9]+), monitor_port: [0-9]+/id: \1,\2api_port: 2\3, monitor_port: 290\1/' \
        crates/cli/src/connect/config/default.yaml >"$config"
    "$counting" dev --config "$config" --data "$work/data" >>"$work/log" 2>&1 &
    servers+=("$!")
}

# Machine N has N threads, so the profile knows both kinds of runtime.
start_machines() {
    local number
    export PAXOSD_ENDPOINTS=http://127.0.0.1:26001,http://127.0.0.2:26001
    printf 'machines:\n' >"$config"
    printf '  - {name: machine%s, host: 127.0.0.%s, number: %s, port: 26001, peer_port: 27001}\n' \
        1 1 1 2 2 2 3 3 3 >>"$config"
    for number in 1 2 3; do
        PAXOSD__DATA_DIR=$work/data PAXOSD__LIMITS__THREADS=$number \
            "$counting" run --config "$config" --name "machine$number" >>"$work/log" 2>&1 &
        servers+=("$!")
    done
}

# start nodes|machines: starts that cluster, and waits until it serves.
start() {
    local tries=30
    if [[ $1 == nodes ]]; then start_nodes; else start_machines; fi
    until "$counting" keys put first value >"$work/first" 2>&1; do
        kill -0 "${servers[@]}" 2>/dev/null || fail "the nodes ended: $(tail -n 5 -- "$work/log")"
        ((tries-- > 0)) || fail "the nodes do not serve: $(<"$work/first")"
        sleep 1
    done
}

# The nodes must stop cleanly: only then do they write their counters.
stop() {
    local server
    kill "${servers[@]}"
    for server in "${servers[@]}"; do
        wait "$server" || fail "the nodes failed: $(tail -n 5 -- "$work/log")"
    done
    servers=()
}

# load WORK OPTION...: runs one kind of load.
load() {
    say "running: $*"
    "$counting" bench "$@" --append-to-list --seconds "$seconds" --warmup-seconds 0 >"$work/load" 2>&1 ||
        fail "this load failed: $(<"$work/load")"
}

# Prints the changes of all keys, through the API of etcd, until the nodes stop.
watch_keys() {
    local body='{"create_request": {"key": "AA==", "range_end": "AA=="}}'
    exec 3<>/dev/tcp/127.0.0.1/26001
    printf 'POST /v3/watch HTTP/1.1\r\nHost: localhost\r\nContent-Length: %s\r\n\r\n%s' "${#body}" "$body" >&3
    exec cat <&3
}

# Protobuf, written as the escapes of printf: four characters for each byte.
text() { printf '%s' "$1" | od -An -v -tx1 | tr -d '\n' | sed 's/ /\\x/g'; }

# field TAG BYTES: a field of less than 16 KiB.
field() {
    local length=$((${#2} / 4))
    printf '\\x%02x\\x%02x\\x%02x%s' $(($1 << 3 | 2)) $((length & 127 | 128)) $((length >> 7)) "$2"
}

# grpc COUNT METHOD MESSAGE: makes a call so many times on one connection, and prints the answers.
grpc() {
    local length=$((${#3} / 4)) call left
    printf -v call 'Content-Length: %s\r\n\r\n\\x00\\x00\\x00\\x%02x\\x%02x%s' \
        $((length + 5)) $((length >> 8)) $((length & 255)) "$3"
    exec 3<>/dev/tcp/127.0.0.1/26001
    for ((left = $1; left > 0; left--)); do
        printf 'POST /etcdserverpb.%s HTTP/1.1\r\nHost: localhost\r\n' "$2"
        ((left > 1)) || printf 'Connection: close\r\n'
        printf 'Content-Type: application/grpc\r\n%b' "$call"
    done >&3 &
    cat <&3
    exec 3>&-
}

# repeat COUNT METHOD MESSAGE: the same, but it only checks that the calls succeed.
repeat() {
    say "running: $2"
    (($(grpc "$@" | grep -aic '^grpc-status') == 0)) || fail "a call of $2 failed"
}

# What Kubernetes does: updates that compare, watches with previous values, ranges and pages.
use_as_kubernetes() {
    local pods pod is_there put
    pods=$(field 1 "$(text /pods/)")$(field 2 "$(text /pods0)")
    pod=$(field 1 "$(text /pods/a)")
    is_there='\x08\x03\x10\x02'$(field 3 "$(text /pods/a)")'\x30\x01'
    put=$(field 2 "$pod$(field 2 "$(text "$(printf '%4000s' '')")")")
    for _ in {1..3}; do grpc 1 Watch/Watch "$(field 1 "$pods\\x30\\x01")" &>/dev/null & done
    repeat $((seconds * 1000)) KV/Txn "$(field 1 "$is_there")$(field 2 "$put")"
    repeat $((seconds * 3000)) KV/Range "$pods"
    repeat $((seconds * 30)) KV/Range "$(field 1 '\x00')$(field 2 '\x00')\\x18\\xf4\\x03"
}

# The compiler makes code small and slow if no load has run it.
for cluster in nodes machines; do
    start "$cluster"
    for api in list etcd-json etcd-grpc; do
        load write --clients 64 --api "$api"
        load read --clients 64 --api "$api"
    done
    load write --clients 64 --api etcd-grpc --keys 1000000
    load write --clients 1
    load read-stale --clients 64
    load mixed --clients 16
    load write --clients 8 --values 100
    use_as_kubernetes
    for _ in {1..50}; do watch_keys &>/dev/null & done
    load write --clients 1 --api etcd-grpc
    # Learners load their keys when they start.
    stop
    start "$cluster"
    load write --clients 3 --api etcd-grpc --keys 20 --value-bytes 500000
    stop
    rm -r -- "$work/data"
done
profile=$target/counting/paxosd.profdata
"$profdata" merge -o "$profile" "$counts"

say "building with what was counted"
build optimized "-Cprofile-use=$profile" --cfg profiled
program=$target/optimized/release/paxosd
say "$program is $("$program" --version)"
