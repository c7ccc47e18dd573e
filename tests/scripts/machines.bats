#!/usr/bin/env bats
# Tests the scripts with containers and pods that each run all nodes of a machine. The nodes are
# real; docker and kubectl are fake.

load common

setup() {
    local number
    until_true 60 well
    with_stand_ins
    for number in 1 2 3; do
        printf 'machine%s id%s paxosd here compose.three.yaml\n' "$number" "$number" >>"$STANDIN/containers"
        printf 'machine%s 1 1\n' "$number" >>"$STANDIN/deployments"
    done
    export PAXOS_TARGET=compose
    export -f answer
}

# answer VERB ARG...: paxosd in a machine. Each node seems to be on the machine of its number.
answer() {
    unset PAXOSD_NAME
    export PAXOSD_CONFIG=$SUITE/data/cluster.dev.yaml
    [[ $1 == status && -z ${ON_LOOPBACK:-} ]] || exec "$PAXOSD_BIN" "$@"
    { "$PAXOSD_BIN" "$@" || true; } |
        awk -F '\t' '$1 == "node" { gsub(/127\.0\.0\.1/, "machine" substr($2, length($2))) } { print }'
}

client() { "$ROOT/paxos-client.sh" "$@"; }

@test "each command of the client runs in the container of the node's machine" {
    client -c client2 write 'through a machine'
    [[ $(client -c client2 read --limit 1) == *'"through a machine"' ]]
    client -c client2 responses
    client -p proposer3 direct-write 'through a proposer'
    client status acceptor3
    in_order 'exec -i id2 .* send - --node client2' 'exec -i id2 .* read ' \
        'exec -i id2 .* get client2' 'exec -i id3 .* send - --node proposer3' 'exec -i id3 .* get acceptor3'
    sed -i '/^machine2 /d' "$STANDIN/containers"
    run client -c client2 write x
    [[ $status -eq 1 && $output == *'client2 is not running'* ]]
}

@test "a node on a loopback address is in the container that reported it" {
    ON_LOOPBACK=yes client -c client2 write 'on loopback'
    calls 'exec -i id1 .* send - --node client2'
}

@test "the monitor shows the state and the log of a node in a machine" {
    run "$ROOT/monitor.sh" -n -l -v -k
    [[ $output == *learner1*state_hash=*'| what id1 printed'*learner2*state_hash=*'| what id2 printed'* ]]
}

@test "the URLs name each node, and tell its monitor port from its API port" {
    local api monitor
    read -r api monitor < <(paxosd status -o lines | awk '$2 == "client2" { print $5, $6 }')
    printf '%s/tcp -> 127.0.0.1:%s\n' "${api##*:}" 6002 "${monitor##*:}" 8011 >"$STANDIN/ports.id2"
    run client open
    grep -qE '^  client2 +http://127.0.0.1:6002$' <<<"$output"
    grep -qE '^  client2 +http://127.0.0.1:8011/health$' <<<"$output"
    [[ $output == *http://127.0.0.1:8011/view-logs* ]]
}

@test "the advice names the machine, and its Compose file" {
    for name in proposer{1..3}; do node kill "$name"; done
    run client status
    local three=$output
    sed -i 's#compose.three.yaml#/somewhere/compose.yaml#' "$STANDIN/containers"
    run client status
    all_well
    [[ $three == *'proposer2 (down)'*'docker-compose -f compose.three.yaml up -d machine2'* ]]
    [[ $output == *'docker-compose up -d machine2'* ]]
}

@test "on Kubernetes the scripts use the Deployment of the node's machine" {
    export PAXOS_TARGET=k8s
    touch "$STANDIN/namespace"
    client -c client2 write 'through a pod'
    calls 'exec .* deploy/machine2 -- .* send - --node client2'
    [[ $("$ROOT/monitor.sh" -n -c -k) == *client2*'| what deploy/machine2 printed'* ]]
    sed -i '/^machine[23] /s/ .*/ 0 /' "$STANDIN/deployments"
    node kill acceptor2
    node kill acceptor3
    # No leader can be elected, so the script does not wait for one.
    run timeout 60 "$ROOT/run.sh" --k8s --timeout 5000
    all_well
    [[ $status -eq 3 && $output == *'kubectl scale deployment machine3 -n paxos --replicas=1'* ]]
}
