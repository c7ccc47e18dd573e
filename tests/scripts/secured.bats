#!/usr/bin/env bats
# Tests the scripts and every command with a cluster that asks for TLS and tokens.

load common

setup() {
    own_cluster
    local work=$BATS_TEST_TMPDIR
    "$PAXOSD_BIN" certs "$work/tls" >/dev/null
    (umask 077 && "$PAXOSD_BIN" token >"$work/node.key")
    "$PAXOSD_BIN" token tests --may read --file "$work/tokens.yaml" >/dev/null
    sed -i "/^api:/a\\  tokens_file: $work/tokens.yaml\n  node_key_file: $work/node.key" \
        "$PAXOSD_CONFIG"
    cat >>"$PAXOSD_CONFIG" <<TLS
tls:
  mode: required
  ca_file: $work/tls/ca.crt
  certificate_file: $work/tls/{name}.crt
  key_file: $work/tls/{name}.key
TLS
}

teardown() { "$PAXOSD_BIN" dev stop --data "$PAXOSD_DATA" >/dev/null 2>&1 || true; }

@test "with TLS and tokens, scripts and commands work as without" {
    run "$ROOT/run.sh" --local 3>&-
    printf '%s\n' "$output"
    [ "$status" -eq 0 ]
    [[ $output == *'wrote a first value and read it back: "hello from run.sh"'* ]]
    unset PAXOSD_CONFIG
    "$ROOT/run.sh" status
    "$ROOT/run.sh" kill acceptor2
    "$ROOT/run.sh" start acceptor2
    until_true 60 well

    "$ROOT/paxos-client.sh" write 'through a client'
    "$ROOT/paxos-client.sh" direct-write 'through a proposer'
    [[ $("$ROOT/paxos-client.sh" read) == *'through a client'*'through a proposer'* ]]
    "$ROOT/paxos-client.sh" responses | grep -q 'through a client'
    "$ROOT/paxos-client.sh" status
    "$ROOT/paxos-client.sh" status learner1 | grep -q delivered_index
    "$ROOT/monitor.sh" --no-follow | grep -q '^leader: proposer'
    "$ROOT/monitor.sh" --no-follow --kubectl-logs | grep -q acceptor1

    local words
    while read -r -a words; do
        printf 'paxosd %s\n' "${words[*]}"
        paxosd "${words[@]}"
    done <<'COMMANDS'
send one
send two --node proposer2
read --numbered
read --node learner2
get client1 /view-logs
logs --limit 3
why
health --name acceptor1
members
bench write --append-to-list --clients 2 --requests 10
COMMANDS
    paxosd backup "$BATS_TEST_TMPDIR/now.backup"
    [ -s "$BATS_TEST_TMPDIR/now.backup" ]

    # Somebody without the key of the nodes.
    local port
    port=$(sed -n 's/.*name: client1.*api_port: \([0-9]*\).*/\1/p' "$BATS_TEST_TMPDIR/cluster.yaml")
    run curl -s --cacert "$BATS_TEST_TMPDIR/tls/ca.crt" "https://127.0.0.1:$port/read"
    [[ $output == *'Token required'* ]]
    run "$ROOT/run.sh" stop
    [ "$status" -eq 0 ]
}
