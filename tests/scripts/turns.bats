#!/usr/bin/env bats
# Tests the order in which deploy-paxos-k8s.sh restarts nodes. tests/kubernetes/edits.sh has real pods.

# bats file_tags=slow

load common
load played

setup() { play_pods; }

updated() { grep -A 1 'applied Deployment' "$STANDIN/calls" | sed -n 's/^applied name //p' | xargs; }

@test "a ready pod that the leader does not reach stops the restarts, until the edit is undone" {
    deploy
    printf 'workingDir\n' >"$STANDIN/cutting"
    patch_pods workingDir /
    run deploy
    [[ $status -eq 1 && $output == *'no working link with proposer2'*'To go back'*'--overlay minikube'* ]]
    [ "$(updated)" = proposer2 ]
    run deploy
    [[ $status -eq 1 && $output == *'wait for: proposer2'* && -z $(updated) ]]
    cp "$ROOT/k8s/overlays/minikube/kustomization.yaml" k8s/overlays/minikube/
    deploy
    [ "$(updated)" = proposer2 ]
}

@test "a new pod must also reach the proposer that has restarted before it" {
    deploy
    printf '{"linked":[1,3]}' >"$STANDIN/report.acceptor1"
    patch_pods workingDir /
    run deploy
    [[ $status -eq 1 && $(updated) == 'proposer2 acceptor1' ]]
}

@test "a node that is cut off restarts first, and without a leader nobody waits for one" {
    deploy
    printf 'containerPort: 5002\n' >"$STANDIN/cutting"
    sed -i 's/4001/4101/; s/5002/5102/' config/cluster.yaml
    deploy
    [ "$(updated)" = 'learner2 acceptor1' ]
    touch "$STANDIN/no_leader"
    cp "$ROOT/config/cluster.yaml" config/
    run deploy
    [[ $output == *'no leader answers'* && $(updated) == 'acceptor1 learner2' ]]
}

@test "no node restarts for a new port until all have the file" {
    deploy
    sed -i s/4001/4101/ config/cluster.yaml
    # As earlier releases deployed it.
    sed -i 's/^        env:$/&\n        - {name: PORT, value: "4001"}/' "$STANDIN/stored/Deployment.acceptor1"
    refused 4 'the running pod of acceptor1 has the variable PORT'
    sed -i '/name: PORT/d' "$STANDIN/stored/Deployment.acceptor1"
    printf 'paxosd_config_refused 1\n' >"$STANDIN/metrics.proposer3"
    run deploy
    [[ $status -eq 1 && $output == *'proposer3 does not run with the new file'* && -z $(updated) ]]
}

# bats test_tags=sample
@test "the leader restarts last, and if it does not come back the script says how to go back" {
    deploy
    patch_pods workingDir /
    printf proposer1 >"$STANDIN/stuck"
    run deploy
    [[ $status -eq 1 && $output == *'proposer1 did not come back'*'To go back'* ]]
    [[ $(updated) == 'proposer2 '*' proposer3 proposer1' ]]
}

@test "no node restarts while the overlay keeps an acceptor stopped, unless it is left out" {
    deploy
    printf '  - target: {kind: Deployment, name: acceptor3}\n    patch: "%s"\n' \
        '- {op: replace, path: /spec/replicas, value: 0}' >>k8s/overlays/minikube/kustomization.yaml
    rm "$STANDIN/unchanged"
    run deploy
    [[ $status -eq 1 && $output == *'keeps acceptor3 scaled to 0'* ]]
    run deploy --tag 7
    [[ $status -eq 1 && $output == *'--without acceptor3'* && $(updated) == acceptor3 ]]
    deploy --tag 7 --without acceptor3
}
