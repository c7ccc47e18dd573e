#!/usr/bin/env bats
# Tests run.sh: on Kubernetes, with a fake kubectl and real nodes, and locally.

load common

setup() {
    with_stand_ins
    printf 'minikube' >"$STANDIN/context"
    touch "$STANDIN/namespace" "$STANDIN/minikube"
    for name in {proposer,acceptor}{1..3} {learner,client}{1,2}; do
        printf '%s 1 1\n' "$name" >>"$STANDIN/deployments"
        printf '%s Running\n' "$name" >>"$STANDIN/pods"
    done
}

# A test that fails must not leave a cluster behind.
teardown() {
    close_terminal
    [[ ! -d $BATS_TEST_TMPDIR/data ]] ||
        "$PAXOSD_BIN" dev stop --data "$BATS_TEST_TMPDIR/data" >/dev/null 2>&1 || true
}

# not_ready NAME REASON: what Kubernetes says of a pod that does not come up.
not_ready() {
    sed -i "s/^$1 .*/$1 1 /" "$STANDIN/deployments"
    sed -i "s/^$1 .*/$1 Pending $2/" "$STANDIN/pods"
}

@test "with the namespace there it shows pods, leader, health of all and URLs, and writes nothing" {
    local before
    before=$(paxosd read --numbered --limit 1)
    run "$ROOT/run.sh"
    [ "$status" -eq 0 ]
    [[ $output == *'found the namespace paxos'* ]]
    [ "$(grep -c '✓ .* ready$' <<<"$output")" -eq 10 ]
    grep -qE '^leader: proposer[123]$' <<<"$output"
    grep -qE '^learner2 +learner +learning' <<<"$output"
    grep -qE 'client1-external +http://192.0.2.9:30601' <<<"$output"
    [ "$(paxosd read --numbered --limit 1)" = "$before" ]
    no_calls 'paxosd send'
    [[ ! ${output//$'\n'/} =~ [[:cntrl:]] ]]
}

@test "in Portuguese too" {
    LANG=pt_BR.UTF-8 run "$ROOT/run.sh" --k8s
    [ "$status" -eq 0 ]
    [[ $output == *'aguardando os pods'* && $output == *'líder: proposer'* ]]
    grep -qE '^acceptor1 +acceptor +votando' <<<"$output"
}

@test "it waits for a leader that comes" {
    node kill acceptor1
    node kill acceptor2
    "$ROOT/run.sh" --k8s --timeout 30 >"$BATS_TEST_TMPDIR/out" 2>&1 3>&- &
    local pid=$!
    until_true 10 grep -q 'waiting for a leader: 1 acceptors vote, 2 are needed' "$BATS_TEST_TMPDIR/out"
    node start acceptor1 3>&-
    wait "$pid"
    grep -qE '^leader: proposer' "$BATS_TEST_TMPDIR/out"
    all_well
}

@test "without a quorum it says who is missing, gives up in time, and proposes nothing" {
    local before
    before=$(paxosd read --numbered --limit 1)
    node kill acceptor1
    node kill acceptor3
    run "$ROOT/run.sh" --k8s --timeout 2
    [ "$status" -eq 3 ]
    [[ $output == *'Only 1 of 3 acceptors vote; 2 are needed'* ]]
    [[ $output == *'acceptor3 (down)'*'kubectl logs -n paxos deploy/acceptor3'* ]]
    [[ $output != *'kubectl scale'* ]]
    all_well
    [ "$(paxosd read --numbered --limit 1)" = "$before" ]
    no_calls 'paxosd send'
}

@test "without a proposer it says so" {
    for name in proposer{1,2,3}; do node kill "$name"; done
    run "$ROOT/run.sh" --k8s --timeout 2
    [ "$status" -eq 3 ]
    [[ $output == *'No proposer is running'*'proposer2 (down)'* ]]
    all_well
}

@test "a pod that is not ready is named with its reason, and a leader is shown all the same" {
    not_ready learner2 ImagePullBackOff
    run "$ROOT/run.sh" --k8s --timeout 2
    [ "$status" -eq 1 ]
    [[ $output == *'learner2: ImagePullBackOff'*'kubectl describe pod -l app=learner2 -n paxos'* ]]
    grep -qE '^leader: proposer' <<<"$output"
}

# scaled_down NAME...: these were stopped on purpose.
scaled_down() {
    local name
    for name in "$@"; do
        sed -i "s/^$name .*/$name 0 /" "$STANDIN/deployments"
        sed -i "/^$name /d" "$STANDIN/pods"
        node kill "$name"
    done
}

@test "a node that is scaled to 0 is not waited for" {
    scaled_down acceptor2
    run "$ROOT/run.sh" --k8s --timeout 5000
    [ "$status" -eq 0 ]
    [[ $output == *'- acceptor2'*'scaled to 0'* ]]
    grep -qE '^leader: proposer.*; 2 of 3 acceptors vote' <<<"$output"
    all_well
}

@test "where too many are scaled to 0 it says at once how to start them" {
    scaled_down acceptor1 acceptor3
    run "$ROOT/run.sh" --k8s --timeout 5000
    [ "$status" -eq 3 ]
    [[ $output == *'acceptor3 (down)'*'kubectl scale deployment acceptor3 -n paxos --replicas=1'* ]]
    all_well
    sed -i 's/ .*/ 0 /' "$STANDIN/deployments"
    run "$ROOT/run.sh" --k8s --timeout 5000
    [ "$status" -eq 3 ]
    [[ $output == *'every node is scaled to 0'*'scale deployment -n paxos --all --replicas=1'* ]]
}

@test "without the namespace, or without Kubernetes, it says what to do" {
    rm "$STANDIN/namespace"
    run "$ROOT/run.sh" --k8s
    [ "$status" -eq 3 ]
    [[ $output == *./deploy-paxos-k8s.sh* ]]
    rm "$STANDIN/bin/kubectl"
    run "$ROOT/run.sh" --k8s
    [ "$status" -eq 1 ]
    [[ $output == *'kubectl is missing'* ]]
}

@test "the verbs of the local cluster stay local" {
    run "$ROOT/run.sh" status
    [ "$status" -eq 0 ]
    [[ ${lines[0]} == 'leader: '* ]]
    run "$ROOT/run.sh" kill acceptor2
    [ "$status" -eq 0 ]
    run "$ROOT/run.sh" start acceptor2
    [ "$status" -eq 0 ]
    run "$ROOT/run.sh" logs acceptor2
    [ "$status" -eq 0 ]
    run "$ROOT/run.sh" --k8s kill acceptor2
    [ "$status" -eq 2 ]
    run "$ROOT/run.sh" --local
    [ "$status" -eq 0 ]
    [[ ${lines[0]} == 'the cluster is already running' ]]
    all_well
}

@test "it waits until the last node is well, also when a leader serves already" {
    own_cluster
    # For the first ten questions one learner is slow to hear that the cluster has formed.
    cat >"$BATS_TEST_TMPDIR/paxosd" <<'PAXOSD'
#!/usr/bin/env bash
if [[ $1 == status ]] && printf x >>"$ASKED" && (($(wc -c <"$ASKED") <= 10)); then
    "$REAL" "$@" | sed -E '/^node\tlearner2\t/s/\ttrue\t/\tfalse\t/
        s/^(learner2 .*) learning /\1 unhealthy /'
    exit "${PIPESTATUS[0]}"
fi
exec "$REAL" "$@"
PAXOSD
    chmod +x "$BATS_TEST_TMPDIR/paxosd"
    export REAL=$PAXOSD_BIN ASKED=$BATS_TEST_TMPDIR/asked
    PAXOSD_BIN=$BATS_TEST_TMPDIR/paxosd run "$ROOT/run.sh" --local 3>&-
    [ "$status" -eq 0 ]
    [[ $output == *'all 10 nodes are healthy'* && $output != *unhealthy* ]]
    run "$ROOT/run.sh" stop
    [ "$status" -eq 0 ]
}

@test "start takes a node that was added to the live file, and makes its certificate" {
    own_cluster
    local live=$PAXOSD_DATA/cluster.dev.yaml port page
    port=$(sed -n 's/.*name: client2.*monitor_port: \([0-9]*\).*/\1/p' "$PAXOSD_CONFIG")
    "$PAXOSD_BIN" dev --tls --data "$PAXOSD_DATA" </dev/null >/dev/null 2>&1 3>&- &
    until_true 60 well
    local node="name: learner3, id: 11, role: learner, host: 127.0.0.1"
    sed -i "/^nodes:/a - {$node, api_port: $((port + 1))}" "$live"
    run "$ROOT/run.sh" start learner3
    [[ $status -eq 4 && $output == *monitor_port* ]]
    sed -i "/name: learner3/s/}/, monitor_port: $((port + 2))}/" "$live"
    "$ROOT/run.sh" start learner3
    until_true 60 eval 'paxosd members | grep "^learners that count: .*learner3"'
    page=$("$PAXOSD_BIN" dev status --data "$PAXOSD_DATA" | grep '^http://')
    [[ $(curl -s "${page}cluster?fresh=true") == *'"name":"learner3"'* ]]
    [[ $("$ROOT/run.sh" kill learner3) == 'learner3 (pid '*') was killed' ]]
    "$ROOT/run.sh" stop
}

@test "a cluster of its own: start, first value once, stop, start, stop" {
    own_cluster
    run "$ROOT/run.sh" --local 3>&-
    [ "$status" -eq 0 ]
    [[ $output == *'wrote a first value and read it back: "hello from run.sh"'* ]]
    run "$ROOT/run.sh" stop
    [ "$status" -eq 0 ]
    terminal 80x29 en_US.UTF-8 "cd '$BATS_TEST_TMPDIR'; '$ROOT/run.sh' --local"
    SEES_S=60 sees '^ended with 0'
    on_screen '^kept the values of the last run; the newest has index 1$'
    on_screen '^  ./run.sh stop '
    not_on_screen 'first value'
    nothing_wraps
    close_terminal
    [ "$("$PAXOSD_BIN" read --config "$PAXOSD_DATA/cluster.dev.yaml")" = '"hello from run.sh"' ]
    run "$ROOT/run.sh" stop
    [ "$status" -eq 0 ]
    run "$ROOT/run.sh" stop
    [ "$status" -eq 0 ]
    for line in status 'kill acceptor1' 'start acceptor1'; do
        # shellcheck disable=SC2086 # The words of a line are its arguments.
        run "$ROOT/run.sh" $line
        [ "$status" -eq 3 ]
        [[ $output == *'no cluster is running'*'./run.sh starts one'* ]]
    done
}

@test "--quick runs the build of the tests, the scripts find it, and the release stays the default" {
    own_cluster
    export BUILT=$PAXOSD_BIN CARGO_TARGET_DIR=$BATS_TEST_TMPDIR/target
    cat >"$STANDIN/bin/cargo" <<'CARGO'
#!/usr/bin/env bash
case $* in
    'quick '*) install -D "$BUILT" "$CARGO_TARGET_DIR/debug/paxosd" ;;
    'build --release '*) install -D "$BUILT" "$CARGO_TARGET_DIR/$CARGO_BUILD_TARGET/release/paxosd" ;;
esac
CARGO
    chmod +x "$STANDIN/bin/cargo"
    PAXOSD_BIN='' run "$ROOT/run.sh" --quick 3>&-
    [[ $status -eq 0 && $output == *'/target/debug:'* ]]
    PAXOSD_BIN='' run "$ROOT/paxos-client.sh" --target local read
    [[ $status -eq 0 && $output == *'hello from run.sh'* ]]
    PAXOSD_BIN='' run "$ROOT/run.sh" --local
    [[ $output == *'to run another build, use ./run.sh stop'* ]]
    PAXOSD_BIN='' CARGO_TARGET_DIR=$BATS_TEST_TMPDIR/none run "$ROOT/run.sh" stop
    [[ $status -eq 1 && $output == *'a cluster may be running'* ]]
    PAXOSD_BIN='' "$ROOT/run.sh" stop
    PAXOSD_BIN='' CARGO_BUILD_TARGET=triple run "$ROOT/run.sh" --local 3>&-
    [[ $status -eq 0 && $output == *'/target/triple/release:'* ]]
    run "$ROOT/run.sh" --quick --k8s
    [ "$status" -eq 2 ]
}
