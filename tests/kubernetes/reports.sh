#!/usr/bin/env bash
# Makes an operator's mistakes on a real Kubernetes. The controller, `paxosd why`, the monitor and
# the scripts must name the same cause, and give no advice that does harm.
#
#   tests/kubernetes/reports.sh      PAXOSD_BIN: the paxosd to test; default the release build
set -euo pipefail

# shellcheck source=tests/kubernetes/common.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/common.bash"
# shellcheck source=tests/kubernetes/editing.bash
source "$KUBERNETES/editing.bash"

monitor() { ./monitor.sh --target k8s --no-follow 2>&1 || true; }

# lacks PATTERN: the last output does not match.
lacks() { [[ ! $output =~ $1 ]] || fail "\"${BASH_REMATCH[0]}\" is in: $output"; }

# all_say TEXT [WRONG]: the monitor and `why` name this cause, and nothing that matches WRONG. In
# `why`, the cause is in the first finding.
all_say() {
    local command first
    for command in monitor why; do
        soon "$1" "$command"
        say "$output"
        lacks "${2:-All is well}"
    done
    first=$({ paxosd_in client2 why --output json || true; } | jq '.findings[0]')
    [[ $first == *"$1"* ]] || fail "the first finding is: $first"
}

# follow_advice: runs the commands that the controller's report shows.
follow_advice() { bash -euc "$(report '{.data.reason}' | grep '^  ')"; }

start() {
    sed -i -E 's/^  # retain_values: 10000000/  retain_values: 5000/' config/cluster.yaml
    minikube start --driver=docker
    deploy 0
    output=$(./run.sh 2>&1) || fail "$output"
    say "$output"
    expect ' leader '
    expect client1-external
    # The script waits for a report on its file, but that report may still say "in progress".
    reaches applied
    soon 'manager: paxosd-controller' kubectl get configmap paxos-controller -n paxos -o yaml --show-managed-fields
}

run_the_script_with_a_stale_file() {
    edit 's/^      retain_values: 5000 /      retain_values: 1000000 /'
    reaches applied
    deploy 4
    expect 'would undo that: learner.retain_values'
    refusal=$output
    soon 'retain_values: 1000000 ' kubectl get configmap paxos-config -n paxos -o yaml
}

# The script's restart must not change what `kubectl apply` regards as its own fields.
restart_once_and_keep_a_variable() {
    local before
    kubectl set env -n paxos deployment/client1 OURS=kept
    kubectl rollout status -n paxos deployment/client1
    shown "$(grep -o 'kubectl get configmap.*' <<<"$refusal")"
    sed -i 's/^  format: text /  format: json /' config/cluster.yaml
    deploy 0
    before=$(pods)
    deploy 0
    [[ $(pods) == "$before" ]] || fail 'a node has restarted again'
    soon OURS=kept kubectl set env -n paxos deployment/client1 --list
    kubectl set env -n paxos deployment/client1 OURS-
    kubectl rollout status -n paxos deployment/client1
    reaches applied
}

paste_the_manuals_line_beside_a_quota() {
    kubectl create quota pods -n paxos --hard=pods=1
    edit "/^ *nodes:$/a\\$(grep -m 1 -F -- '- {name: learner3' "$root/docs/operate/controller.md")"
    reaches waiting 'exceeded quota'
    all_say 'exceeded quota' 'check the network'
    kubectl delete quota pods -n paxos
    # Kubernetes would wait for minutes before it tries again.
    kubectl delete replicaset -n paxos -l app=learner3
    reaches applied
}

edit_while_the_controller_is_down() {
    local block
    kubectl scale statefulset paxos-controller -n paxos --replicas=0
    kubectl wait -n paxos --for=delete pod paxos-controller-0
    edit "$(line client3 30)"
    # Without the controller, the kubelets would pass the file on only after a minute.
    kubectl annotate pods -n paxos -l role refresh=now
    all_say 'has not reported on the present file' 'controller: applied|check the network'
    find_block "$(grep -m 1 '^kubectl wait configmap' "$root/docs/operate/controller.md")"
    ! bash -c "${block/10m/3s}" || fail 'the result of the previous edit counts'
    kubectl scale statefulset paxos-controller -n paxos --replicas=1
    bash -c "$block"
    reaches applied 'with 12 nodes'
}

remove_an_acceptor_beside_a_stopped_one() {
    kubectl scale deployment acceptor1 -n paxos --replicas=0
    edit "$(without acceptor2)"
    reaches waiting 'acceptor1 is scaled to 0, and the edit needs it'
    all_say 'acceptor1 is scaled to 0' 'learners catch up|NODE_ID|refused|last good|same file'
    soon 'this node is leaving' monitor
    kubectl scale deployment acceptor1 -n paxos --replicas=1
    reaches applied 'If one acceptor fails'
    soon 'If one acceptor fails' why
    lacks 'All is well'
}

undo_the_removal() {
    edit "$(line acceptor2 5)"
    reaches applied
    kubectl get service acceptor2 -n paxos
    soon '3 of 3 acceptors vote' paxosd_in client2 status
}

apply_an_old_file() {
    edit "$(without learner1 learner2)" "$(line learner4 14)" "$(line learner5 15)"
    reaches applied
    # A pipeline runs this check at once.
    output=$(paxosd_in client2 why 2>&1) || fail "$output"
    lacks 'learner[12]'
    soon 'All is well' why
    earlier_file=$(report '{.data.file}')
    kubectl apply -f k8s/base/01-configmap.yaml
    reaches rejected 'return to the last accepted file'
    all_say 'return to the last accepted file' 'Start learner|the same file|the DNS'
    deploy 4
    expect 'return to the last accepted file'
    follow_advice
    reaches applied
}

delete_the_config_map() {
    kubectl delete configmap paxos-config -n paxos
    reaches rejected 'No pod can start'
    all_say 'No pod can start'
    ! paxosd_in client2 why >/dev/null || fail '"paxosd why" succeeds'
    follow_advice
    reaches applied
}

delete_claims() {
    local before claims=({acceptor1,acceptor3,learner4,learner5}-data)
    before=$(pods | grep -E 'acceptor[13]|learner[45]')
    kubectl delete pvc -n paxos "${claims[@]}" --wait=false
    reaches waiting 'are being deleted'
    all_say 'learner5-data are being deleted'
    deploy 4 --dry-run
    expect "pods end: ${claims[*]}"
    ! output=$(./cleanup-paxos-k8s.sh --keep-data --yes 2>&1) || fail "the cleanup has run: $output"
    expect "pods end: ${claims[*]}"
    edit 's/^      format: json /      format: text /'
    reaches waiting 'The edit waits for'
    [[ -z $(comm -23 - <(pods) <<<"$before") ]] || fail 'a pod has ended'
    kubectl get pvc -n paxos "${claims[@]}"
}

stop_quickly
start
run_the_script_with_a_stale_file
restart_once_and_keep_a_variable
paste_the_manuals_line_beside_a_quota
edit_while_the_controller_is_down
remove_an_acceptor_beside_a_stopped_one
undo_the_removal
apply_an_old_file
delete_the_config_map
delete_claims
say 'every report named the cause'
