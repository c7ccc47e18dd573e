#!/usr/bin/env bats
# Tests how deploy-paxos-k8s.sh installs the controller, pauses it, and keeps the accepted copy.

# bats file_tags=slow

load common
load played

setup() { play_pods; }

CHANGE='^kubectl (apply -f|annotate|delete|patch deployment|create|replace)|^docker .*(push|load)'

# field KIND.NAME FILTER: a field of an object that the script has written as JSON.
field() { sed 1d "$STANDIN/stored/$1" | jq -j "$2"; }

holder() { field Lease.paxos-rollout .spec.holderIdentity; }

# hold_lease HOLDER: another program writes the Lease.
hold_lease() {
    printf -- '---\n{"kind":"Lease","metadata":{"name":"paxos-rollout","resourceVersion":"%s"},%s}\n' \
        "$RANDOM" "\"spec\":{\"holderIdentity\":\"$1\",\"leaseDurationSeconds\":30}" >"$STANDIN/lease"
    mv "$STANDIN/lease" "$STANDIN/stored/Lease.paxos-rollout"
}

edit_setting() { sed -i 's/timeout_ms: 300 /timeout_ms: 777 /' "$1"; }

# during PATTERN COMMAND: runs the command at each call of kubectl that matches.
during() {
    export DURING=$1 ACTION=$2
    on_call() { [[ ! $1 =~ $DURING ]] || eval "$ACTION"; }
    export -f on_call hold_lease edit_setting
}

# start_deploy OPTION...: in a process group of its own, as a shell in a terminal would start it.
start_deploy() {
    : >"$STANDIN/calls"
    set -m
    env --default-signal=INT ./deploy-paxos-k8s.sh "$@" </dev/null >output 2>&1 3>&- &
    group=$!
    set +m
}

# ends_with CODE: the script ends like this, and leaves no process.
ends_with() {
    local code=0
    wait "$group" || code=$?
    cat output
    [ "$code" -eq "$1" ]
    until_true 2 is_group_empty
}

is_group_empty() { ! pgrep --pgroup "$group" --runstates D,R,S; }

teardown() { [[ -z ${group:-} ]] || kill -- "-$group" 2>/dev/null || true; }

# bats test_tags=sample
@test "the controller is installed last, with the image, namespace and pull secrets of the nodes" {
    mkdir k8s/overlays/ours
    cat >k8s/overlays/ours/kustomization.yaml <<'YAML'
resources: [../minikube]
namespace: staging
patches:
  - target: {kind: Deployment}
    patch: |-
      - {op: add, path: /spec/template/spec/imagePullSecrets, value: [{name: our-registry}]}
YAML
    printf staging >"$STANDIN/namespace"
    run deploy --overlay ours --registry registry.example.com --tag 7
    [[ $status -eq 0 && $output == *'kubectl edit configmap paxos-config -n staging'* ]]
    in_order 'name proposer3' 'written ConfigMap paxos-accepted' 'written RoleBinding'
    [ "$(calls "$CHANGE|^written" | tail -n 1)" = 'written StatefulSet paxos-controller' ]
    local kind pod=(field StatefulSet.paxos-controller)
    for kind in ServiceAccount Role RoleBinding StatefulSet; do
        [ "$(field "$kind.paxos-controller" .metadata.namespace)" = staging ]
    done
    [ "$("${pod[@]}" '.spec.template.spec.containers[0].image')" = registry.example.com/paxos-node:7 ]
    [ "$("${pod[@]}" '.spec.template.spec.imagePullSecrets[0].name')" = our-registry ]
    [ "$("${pod[@]}" '.spec.template.metadata.annotations."paxosd-image"')" = "$(<"$STANDIN/image")" ]
}

@test "the controller brings no network policy, which alone would cut the nodes off" {
    sed -i /09-network-policies/d k8s/base/kustomization.yaml
    deploy
    calls 'written StatefulSet'
    no_calls NetworkPolicy
}

@test "a forbidden installation only warns, and creates no pod without permissions" {
    printf '"kind":"Role"\n' >"$STANDIN/denied_kinds"
    printf '^get statefulset\n' >"$STANDIN/denied"
    run deploy
    [[ $status -eq 0 && $output == *'controller could not be installed'*Forbidden*Next:* ]]
    [[ $output != *'the controller follows'* ]]
    no_calls 'written (StatefulSet|Lease)'
}

@test "--no-controller installs none, but one that exists is paused and updated" {
    deploy --no-controller
    no_calls 'written .* paxos-(controller|rollout)'
    calls 'written ConfigMap paxos-accepted'
    deploy
    deploy --no-controller --tag 7 --at-once
    in_order 'written Lease' 'applied Deployment' 'written StatefulSet'
    [ "$(field StatefulSet.paxos-controller '.spec.template.spec.containers[0].image')" = paxos-node:7 ]
}

@test "the controller of an overlay keeps its patches, and also comes last" {
    cat >>k8s/overlays/minikube/kustomization.yaml <<'YAML'
  - target: {kind: StatefulSet}
    patch: |-
      - {op: add, path: /spec/template/spec/priorityClassName, value: ours}
components: [../../controller]
YAML
    deploy --no-controller --tag 7
    no_calls StatefulSet
    calls 'applied RoleBinding'
    deploy --tag 7
    [ "$(calls "$CHANGE|^written" | tail -n 1)" = 'written StatefulSet paxos-controller' ]
    no_calls 'applied StatefulSet|written Role'
    [ "$(field StatefulSet.paxos-controller \
        '.spec.template.spec | .priorityClassName + " " + .containers[0].image')" = 'ours paxos-node:7' ]
}

@test "a cluster of machines gets no controller and no accepted copy" {
    printf paxos-three >"$STANDIN/namespace"
    # The played pods know only the ids of single nodes.
    touch "$STANDIN/no_leader"
    run deploy --overlay three
    [[ $status -eq 0 && $output != *controller* ]]
    calls 'applied name machine1'
    no_calls '^written'
}

@test "the Lease is taken before the first change, and released after success and after failure" {
    deploy
    touch Cargo.lock
    start_deploy --at-once
    ends_with 0
    [[ $(calls "$CHANGE|^written" | sed -n 2p) == 'written Lease paxos-rollout' ]]
    in_order '^docker build' 'written Lease' ' load$' 'restarted' 'written StatefulSet' \
        'patch lease'
    [ -z "$(holder)" ]
    printf '^apply -f\n' >"$STANDIN/denied"
    start_deploy
    ends_with 1
    in_order '^kubectl replace' 'written Lease' 'apply -f'
    [ -z "$(holder)" ]
}

@test "nothing changes in a dry run, or if the controller cannot be paused" {
    deploy
    edit_setting config/cluster.yaml
    refused 0 'set election.timeout_ms' --dry-run
    no_calls lease
    touch Cargo.lock
    printf '^create\n' >"$STANDIN/denied"
    run deploy
    [[ $status -eq 3 && $output == *'controller cannot be paused'*Forbidden* ]]
    no_calls 'apply -f|annotate|load'
    rm "$STANDIN/denied"
    during '^get statefulset' 'exit 1'
    run deploy
    [ "$status" -eq 3 ]
    no_calls "$CHANGE"
}

@test "the script waits for a Lease that another program holds" {
    deploy
    hold_lease paxos-controller-0
    start_deploy
    until_true 60 grep -q 'finished its change: paxos-controller-0' output
    has_asked_again() { (($(calls 'get lease' | wc -l) >= 3)); }
    until_true 20 has_asked_again
    no_calls "$CHANGE"
    hold_lease ''
    ends_with 0
}

@test "a lost Lease stops the run, and stays with its new holder" {
    deploy
    touch Cargo.lock
    during '^restarted' 'hold_lease other'
    run deploy
    [[ $status -eq 1 && $output == *'controller is no longer paused'* ]]
    [ "$(calls 'restarted' | wc -l)" -eq 1 ]
    [ "$(holder)" = other ]
}

@test "the Lease is renewed during a wait, and Ctrl-C releases it" {
    deploy
    touch Cargo.lock
    printf proposer2 >"$STANDIN/stuck"
    start_deploy
    until_true 60 grep -q '… proposer2' output
    : >"$STANDIN/calls"
    until_true 20 calls 'written Lease'
    [[ $(holder) == 'deploy-paxos-k8s.sh on '* ]]
    kill -INT -- "-$group"
    ends_with 130
    [ -z "$(holder)" ]
}

@test "Ctrl-C before the plan is accepted puts the manifests back" {
    local before
    edit_setting config/cluster.yaml
    before=$(files)
    # shellcheck disable=SC2016 # The stand-in expands it.
    during '^kustomize' '! grep -q "timeout_ms: 777" k8s/base/01-configmap.yaml ||
        { touch "$STANDIN/on_trial" && sleep 60; }'
    start_deploy
    until_true 60 test -e "$STANDIN/on_trial"
    kill -INT -- "-$group"
    ends_with 130
    [ "$(files)" = "$before" ]
}

@test "the script says that edits are followed only if the controller has reported" {
    touch "$STANDIN/silent_controller"
    run deploy
    [[ $status -eq 0 && $output == *'does not report'* && $output != *'the controller follows'* ]]
    rm "$STANDIN/silent_controller"
    run deploy
    [[ $status -eq 0 && $output == *'the controller follows'* ]]
}

@test "the accepted copy follows the file, and remembers a removed node that had a volume" {
    nodes() { field ConfigMap.paxos-accepted .data.nodes; }
    deploy
    [ "$(nodes | grep -c ' created$')" -eq 10 ]
    # No controller has run so far, which would keep a copy up to date.
    [ "$(field ConfigMap.paxos-accepted '.data | keys | join(" ")')" = nodes ]
    # As an earlier release has deployed it.
    rm "$STANDIN/stored/ConfigMap.paxos-accepted"
    add_acceptor4 config/cluster.yaml
    sed -i '/name: acceptor3,/d; /name: client2,/d' config/cluster.yaml
    acceptors 1 2 4
    deploy
    diff <(field ConfigMap.paxos-accepted '.data."cluster.yaml"') "$STANDIN/running"
    [ "$(field ConfigMap.paxos-accepted '.data | keys | join(" ")')" = 'cluster.yaml nodes' ]
    nodes | grep -x 'acceptor3 6 acceptor removed'
    nodes | grep -x 'acceptor4 11 acceptor created'
    [[ $(nodes) != *client2* ]]
}

@test "the next run records a removal that an interrupted run has finished" {
    deploy
    sed -i '/name: acceptor3,/d' config/cluster.yaml
    acceptors 1 2
    printf '^replace\n' >"$STANDIN/denied"
    run deploy
    [ "$status" -eq 3 ]
    calls 'delete deployment acceptor3'
    rm "$STANDIN/denied"
    deploy
    field ConfigMap.paxos-accepted .data.nodes | grep -x 'acceptor3 6 acceptor removed'
}

# bats test_tags=sample
@test "after an edit of the ConfigMap, the script stops and says how to fetch the file" {
    local fetch="kubectl get configmap paxos-config -n paxos -o 'jsonpath={.data.cluster\\.yaml}'"
    fetch+=' >config/cluster.yaml'
    deploy
    edit_setting "$STANDIN/running"
    refused 4 'config/cluster.yaml would undo that'
    [[ $output == *"$fetch"*--overwrite* ]]
    refused 0 '777 -> 300' --overwrite --dry-run
    add_acceptor4 "$STANDIN/running"
    refused 4 "$fetch"
    eval "$fetch"
    refused 0 'no pod restarts' --dry-run
    # Another setting may change in the fetched file.
    sed -i 's/^  format: text /  format: json /' config/cluster.yaml
    refused 0 'log.format' --dry-run
}

@test "without its record, the script takes each difference for somebody's edit" {
    deploy
    edit_setting "$STANDIN/running"
    rm "$STANDIN/paxosd-file"
    refused 4 'would undo that: election.timeout_ms'
}

@test "a file that the controller rejects is neither carried out nor fetched" {
    deploy
    deploy
    # The controller has accepted an edit, and then somebody has applied the old file.
    sed -i 's/timeout_ms: 300 /timeout_ms: 777 /' "$STANDIN/stored/ConfigMap.paxos-accepted"
    printf -- '---\n{"kind": "ConfigMap", "metadata": {"name": "paxos-controller"}, "data": %s}\n' \
        "{\"state\": \"rejected\", \"heartbeat\": \"1\", \"file\": \"$(kubectl get configmap paxos-controller -o '{.data.file}')\"}" \
        >"$STANDIN/stored/ConfigMap.paxos-controller"
    printf '%s |rejected|it is an old file' "$(date +%s)" >"$STANDIN/controller_report"
    refused 4 'kubectl get configmap paxos-accepted'
    [[ $output == *'it is an old file'*'would undo that: election.timeout_ms'* ]]
    # The controller also rejects what an unfinished run has written, such as new ports.
    printf -- '--overlay minikube' >"$STANDIN/paxosd-earlier"
    refused 0 'stay as they are' --dry-run
}

@test "a removed node returns with its volume if nothing else changes" {
    deploy
    sed -i '/name: learner2,/d' config/cluster.yaml
    sed -i 's/,"learner2"//' "$STANDIN/members"
    run deploy
    [[ $status -eq 0 && $output == *'if one node of these roles fails: learner'* ]]
    cp "$ROOT/config/cluster.yaml" config/
    refused 0 'add: learner2' --dry-run
    edit_setting config/cluster.yaml
    refused 4 'needs an empty volume'
}

@test "a planner that ignores signals, as in a container, ends with the script" {
    printf '#!/usr/bin/env bash\ntrap "" INT TERM\nexec %q "$@"\n' "$PAXOSD_BIN" >"$STANDIN/paxosd"
    chmod +x "$STANDIN/paxosd"
    deploy
    edit_setting config/cluster.yaml
    printf 'paxosd_config_refused 1\n' >"$STANDIN/metrics.client2"
    PAXOSD_BIN=$STANDIN/paxosd start_deploy --timeout 99999
    until_true 60 grep -q 'Waiting until the file is in force' output
    kill -INT -- "-$group"
    until_true 60 is_group_empty
    [ -z "$(holder)" ]
}

# bats test_tags=sample
@test "the script restarts no node whose volume claim is being deleted" {
    deploy
    printf 'learner1-data\n' >"$STANDIN/deleted_claims"
    refused 4 'their data is gone when their pods end: learner1-data' --dry-run
    rm "$STANDIN/deleted_claims"
    touch Cargo.lock
    # shellcheck disable=SC2016 # The stand-in expands it.
    during '^restarted' 'printf "learner1-data\nlearner2-data\n" >"$STANDIN/deleted_claims"'
    run deploy
    [[ $status -eq 4 && $output == *'are being deleted'* ]]
}

@test "the plan names the nodes that would get empty volumes" {
    deploy
    rm "$STANDIN"/stored/PersistentVolumeClaim.learner*
    refused 0 'give empty volumes to learner1 learner2,' --dry-run
}

@test "the cleanup and the monitor name a volume claim that is being deleted" {
    deploy
    printf 'learner1-data\n' >"$STANDIN/deleted_claims"
    : >"$STANDIN/calls"
    run ./cleanup-paxos-k8s.sh --keep-data --yes
    [[ $status -eq 4 && $output == *'pods end: learner1-data'* ]]
    no_calls delete
    run ./monitor.sh --target k8s --no-follow
    [[ $output == *'pods end: learner1-data'* ]]
}

@test "an edit of the ConfigMap during the run stops it, and is not overwritten" {
    deploy
    touch Cargo.lock
    # shellcheck disable=SC2016 # The stand-in expands it.
    during '^restarted' 'edit_setting "$STANDIN/running"'
    run deploy
    [[ $status -eq 4 && $output == *'edited the ConfigMap during this run'* ]]
    [ "$(calls 'restarted' | wc -l)" -eq 1 ]
    no_calls 'applied ConfigMap'
    [ -z "$(holder)" ]
}

@test "a node that the controller creates after the plan stops the run" {
    deploy
    # shellcheck disable=SC2016 # The stand-in expands it.
    during '^get statefulset' 'printf "learner3 1 1\n" >>"$STANDIN/deployments"'
    run deploy --tag 7
    [[ $status -eq 4 && $output == *'since the plan was made'* ]]
    no_calls 'apply -f'
}

@test "a deleted ConfigMap is not taken for a new cluster" {
    add_acceptor4 config/cluster.yaml
    acceptors 1 2 3 4
    deploy
    rm -f "$STANDIN"/{running,stored/ConfigMap.paxos-config,paxosd-*}
    cp "$ROOT/config/cluster.yaml" config/
    refused 4 '--remove acceptor4'
}

@test "a typo in the ConfigMap does not hide that a protection would end" {
    deploy
    sed -i 's|# tokens_file: tokens.yaml|tokens_file: /t|; s|# node_key_file: node.key|node_key_file: /k|' \
        config/cluster.yaml
    deploy
    printf 'elektion: {}\n' >>"$STANDIN/running"
    cp "$ROOT/config/cluster.yaml" config/
    refused 4 'would stop demanding: tokens'
}
