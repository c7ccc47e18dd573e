#!/usr/bin/env bash
# Changes a cluster only by edits of its ConfigMap, under load, on a real Kubernetes. Version 0.5.0
# deploys it, and the upgrade installs the controller. No write may fail or be lost.
#
#   tests/kubernetes/controller.sh      PAXOSD_BIN: the paxosd to test; default the release build
set -euo pipefail

# shellcheck source=tests/kubernetes/common.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/common.bash"
# shellcheck source=tests/kubernetes/editing.bash
source "$KUBERNETES/editing.bash"

release=0ac8c190
# Set once the cluster has TLS and tokens.
token=

# call ADDRESS PATH OPTION...: all certificates have the name localhost.
call() {
    local options=(--silent --show-error --noproxy '*' --max-time 30 --connect-to "::$1")
    [[ -z $token ]] || options+=(--cacert tls/ca.crt --header "Authorization: Bearer $token")
    curl "${options[@]}" "http${token:+s}://localhost$2" "${@:3}"
}

# has_nodes NAME...: exactly these have a Deployment and a Service, are healthy, and are the members.
has_nodes() {
    local names kind
    names=$(printf '%s\n' "$@" | sort | xargs)
    for kind in deployments services; do
        output=$(kubectl get "$kind" -n paxos -l app -o 'jsonpath={.items[*].metadata.name}')
        [[ $output == "$names" ]] || fail "the $kind are: $output"
    done
    soon "$# of $# nodes healthy" paxosd_in proposer1 status
    output=$(paxosd_in proposer1 get proposer1 /members | jq -r '.acceptors + .learners | sort[]' | xargs)
    [[ $output == "$(xargs -n 1 <<<"$names" | grep -E 'acceptor|learner' | xargs)" ]] ||
        fail "the members are: $output"
}

# end_load NAME...: no write has failed, and these learners have all of them.
end_load() {
    stop_writer
    [[ ! -s failed ]] || fail "writes have failed: $(sort failed | uniq -c)"
    has_writes "$@"
}

upgrade_from_the_release() {
    mkdir -p released/dist
    git -C "$root" archive "$release" '*.sh' k8s config .dockerignore | tar -x -C released
    cp "$root/target/released/$release/paxosd" released/dist/
    cp Dockerfile released/
    PAXOSD_BIN=$PWD/released/dist/paxosd released/deploy-paxos-k8s.sh
    ip route add 10.96.0.0/16 via 198.18.77.11
    all_well
    start_writer "$(address_of client-services -n paxos):80"
    deploy 0
    reaches applied
    expect_closed "$(address_of proposer1 -n paxos):3001"
}

# A new deployment keeps the generated key, unless its account was deleted.
replace_the_node_key() {
    local key
    key=$(node_key paxos-node-key -n paxos)
    deploy 0
    [[ $(node_key paxos-node-key -n paxos) == "$key" ]] || fail 'the node key has changed'
    kubectl delete serviceaccount paxos-node-key -n paxos
    kubectl wait --for=delete secret/paxos-node-key -n paxos --timeout=60s
    deploy 0
    [[ $(node_key paxos-node-key -n paxos) != "$key" ]] || fail 'the node key has stayed'
    soon 'leader: proposer2' paxosd_in client1 members lead proposer2
}

change_the_members() {
    local before
    before=$(pods)
    edit "$(line acceptor4 11)" "$(line acceptor5 12)"
    reaches applied
    has_nodes proposer{1..3} acceptor{1..5} learner{1,2} client{1,2}
    soon acceptor5 curl --silent --noproxy '*' http://198.18.77.11/monitor/acceptor5/health
    edit "$(line learner3 13)"
    reaches applied
    [[ -z $(comm -23 - <(pods) <<<"$before") ]] || fail 'a node has restarted'
    edit "$(without learner1 learner2)" "$(line learner4 14)" "$(line learner5 15)"
    reaches applied '--data-of learner1 --data-of learner2'
    output=$(paxosd_in client2 why 2>&1) || true
    [[ $output != *learner[12]* ]] || fail "a removed learner is missed: $output"
    has_nodes proposer{1..3} acceptor{1..5} learner{3..5} client{1,2}
    soon learner3 curl --silent --noproxy '*' http://198.18.77.11:30821/health
    output=$(kubectl get ingress -n paxos -o 'jsonpath={..rules}')
    [[ $output != *learner1* ]] || fail "the Ingress still has learner1: $output"
    output=$(kubectl get persistentvolumeclaims -n paxos learner{1,5}-data -o yaml)
    [[ $(grep -c '^ *kustomize.*prune: disabled' <<<"$output") == 2 ]] || fail "$output"
}

change_a_setting_and_go_back() {
    local name
    edit 's/^      format: text /      format: json /'
    reaches applied
    for name in proposer1 acceptor5 client2; do
        soon '{"timestamp"' kubectl logs -n paxos "deploy/$name"
    done
    kubectl describe configmap paxos-config -n paxos | tail -n 20
    output=$(kubectl logs -n paxos paxos-controller-0)
    [[ $(grep -c Restarting <<<"$output") == 13 ]] || fail "not every node restarted once: $output"
    edit "$(without acceptor4 acceptor5 learner3)"
    reaches applied
    has_nodes proposer{1..3} acceptor{1..3} learner{4,5} client{1,2}
}

# The edit arrives while no controller runs, and none runs for long.
change_while_the_controller_is_killed() {
    kubectl scale statefulset paxos-controller -n paxos --replicas=0
    kubectl wait -n paxos --for=delete pod paxos-controller-0
    edit "$(without acceptor3 client1)" "$(line acceptor6 16)" "$(line client3 17)"
    kubectl scale statefulset paxos-controller -n paxos --replicas=1
    until [[ -e spare ]]; do
        sleep $((3 + RANDOM % 3))
        kubectl delete pod -n paxos paxos-controller-0 --grace-period=0 --force >>kills 2>/dev/null || true
    done &
    reaches applied
    touch spare
    wait "$!"
    say "the controller was killed $(wc -l <kills) times"
    has_nodes proposer{1..3} acceptor{1,2,6} learner{4,5} client{2,3}
}

# survive OLD NEW REASON: the mistake is rejected, and all pods restart with it.
survive() {
    edit "s/$1/$2/"
    reaches rejected "$3"
    soon "$3" kubectl describe configmap paxos-config -n paxos
    soon "$3" ./monitor.sh --target k8s --no-follow
    kubectl rollout restart deployment -n paxos
    kubectl get deployments -n paxos -o name | xargs -n 1 kubectl rollout status -n paxos --timeout=3m
    soon revision call "$service" /keys/survivor -X PUT -d "$2"
    output=$(paxosd_in client2 why 2>&1) && fail "all seems well: $output"
    expect "$3"
    edit "s/$2/$1/"
    reaches applied
    has_nodes proposer{1..3} acceptor{1,2,6} learner{4,5} client{2,3}
}

# Two acceptors start with ports that their Services lack, which ends the quorum.
undo_wrong_ports() {
    edit 's/api_port: 400([12])/api_port: 410\1/'
    reaches rejected 'acceptor1 has the ports 4001 and 8000'
    kubectl rollout restart -n paxos deployment/acceptor{1,2}
    printf 'deployment/acceptor%s\n' 1 2 | xargs -n 1 kubectl rollout status -n paxos --timeout=2m
    soon 'no leader' bash -c "$(declare -f paxosd_in); paxosd_in client2 status || true"
    edit 's/api_port: 410([12])/api_port: 400\1/'
    reaches applied
    soon 'Restarting acceptor1' kubectl logs -n paxos paxos-controller-0
    soon revision call "$service" /keys/survivor -X PUT -d ports
}

# The script must not take the missing ConfigMap for a new cluster.
delete_the_config_map() {
    kubectl delete configmap paxos-config -n paxos
    deploy 4
    expect 'did not deploy'
    reaches rejected 'No pod can start'
    bash -euc "$(grep '^  ' <<<"$output")"
    reaches applied
}

# The first attempt finds no machine, and does not use up the name. The node that the second attempt
# replaces has been patched by hand.
replace_a_lost_node() {
    kubectl cordon machine{1..3}
    edit "$(line acceptor7 18)"
    reaches 'in progress' 'acceptor7 (Unschedulable)'
    edit "$(without acceptor7)"
    reaches applied
    kubectl uncordon machine{1..3}
    kubectl patch deployment acceptor6 -n paxos \
        --patch '{"spec": {"template": {"spec": {"nodeSelector": {"machine": "gone"}}}}}'
    edit "$(without acceptor6)" "$(line acceptor7 18)"
    reaches applied
    has_nodes proposer{1..3} acceptor{1,2,7} learner{4,5} client{2,3}
}

leave_people_alone() {
    kubectl scale deployment acceptor1 -n paxos --replicas=0
    edit 's/^      format: json /      format: text /'
    reaches waiting 'acceptor1 is scaled to 0'
    edit 's/^      format: text /      format: json /'
    reaches applied
    [[ $(kubectl get deployment acceptor1 -n paxos -o 'jsonpath={.spec.replicas}') == 0 ]] ||
        fail 'acceptor1 was started'
    kubectl scale deployment acceptor1 -n paxos --replicas=1
    kubectl delete deployment client3 -n paxos
    reaches waiting 'has been deleted'
    edit "$(without client3)"
    reaches applied
    printf '{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "%s"}}' \
        "$(kubectl get pods -n paxos -l app=client2 -o 'jsonpath={.items[0].metadata.name}')" >eviction
    soon Success kubectl create -f eviction \
        --raw "/api/v1/namespaces/paxos/pods/$(jq -r .metadata.name eviction)/eviction?dryRun=All"
    edit "$(line learner1 30)"
    reaches rejected 'learner1 has had a volume'
    bash -euc "$(grep '^  ' <<<"$output")"
    shown "$(grep -m 1 '^kubectl wait configmap' "$root/docs/operate/controller.md")"
    reaches applied
}

# A quota holds a returning node back. Then somebody deletes the claim of that node.
bring_back_and_lose_a_node() {
    local pod
    kubectl create quota pods -n paxos --hard=pods=1
    edit "$(line learner3 13)"
    reaches waiting 'exceeded quota'
    kubectl delete quota pods -n paxos
    # Kubernetes would wait for minutes before it tries again.
    kubectl delete replicaset -n paxos -l app=learner3
    reaches applied
    soon learner3 paxosd_in client2 members
    pod=$(kubectl get pods -n paxos -l app=learner3 -o name)
    kubectl delete pvc learner3-data -n paxos --wait=false
    reaches waiting 'learner3-data are being deleted'
    soon learner3-data why
    ! output=$(./cleanup-paxos-k8s.sh --keep-data --yes 2>&1) || fail "the cleanup has run: $output"
    expect 'pods end: learner3-data'
    edit "$(without learner3)"
    reaches waiting 'The edit waits for learner3'
    kubectl delete -n paxos "$pod"
    reaches applied
}

# The script's file is stale now. With the running file, it takes over the controller's nodes.
return_to_the_script() {
    local before dry_run
    dry_run=$(grep -m 1 'controller --dry-run' "$root/docs/operate/controller.md")
    ! output=$(bash -c "$dry_run" 2>&1) || fail "the stale file would be accepted: $output"
    expect 'has had a volume'
    deploy 4
    expect 'did not deploy'
    before=$(pods)
    shown "$(grep -o 'kubectl get configmap.*' <<<"$output")"
    shown "$dry_run"
    expect 'stay as they are'
    [[ $(pods) == "$before" ]] || fail 'a node has restarted'
    reaches applied
    shown "kubectl get configmap paxos-controller -n paxos -o 'jsonpath={.data.state}: {.data.reason}'"
    expect 'applied: The file is in force'
    shown 'kubectl logs -n paxos statefulset/paxos-controller --tail=20'
    expect 'The file is in force'
    every_command_ran
    ./cleanup-paxos-k8s.sh --data-of learner1 --yes
    ./cleanup-paxos-k8s.sh --yes
    repository
}

# replace_learner OLD NEW ID: the report has the commands that create the certificate.
replace_learner() {
    edit "$(without "$1")" "$(line "$2" "$3")"
    reaches waiting "needs the Secret $2-tls"
    bash -euc "$(grep '^  ' <<<"$output")"
    reaches applied
}

change_a_secured_cluster() {
    pages=(docs/operate/kubernetes.md)
    shown 'paxosd token > node.key'
    token=$(grep -m 1 -E '^[^ ]{30,}$' <<<"$output")
    reaches applied
    start_writer "$(address_of client-services -n paxos):80"
    # First the Secret is the only way to ask the nodes, and then it is missing.
    kubectl get role paxos-controller -n paxos -o json | jq 'del(.metadata.resourceVersion)' >role.json
    jq 'del(.rules[] | select(.resources == ["pods/exec"]))' role.json | kubectl replace -f -
    replace_learner learner1 learner3 11
    kubectl replace -f role.json
    kubectl delete secret paxos-monitoring -n paxos
    kubectl delete pod paxos-controller-0 -n paxos
    replace_learner learner2 learner4 12
    has_nodes proposer{1..3} acceptor{1..3} learner{3,4} client{1,2}
    end_load learner{3,4}
}

upgrade_from_the_release
replace_the_node_key
end_load learner{1,2}
start_writer "$service"
change_the_members
change_a_setting_and_go_back
change_while_the_controller_is_killed
end_load learner{4,5}
survive heartbeat_ms: hartbeat_ms: 'election.hartbeat_ms'
survive 'name: acceptor2, id: 5,  role: acceptor, host: acceptor2' \
    'name: voter, id: 5,  role: acceptor, host: voter' 'cannot become voter'
survive 'name: paxos  ' 'name: other  ' 'paxos cannot change to other'
undo_wrong_ports
replace_a_lost_node
leave_people_alone
bring_back_and_lose_a_node
delete_the_config_map
return_to_the_script
change_a_secured_cluster
say 'every edit was applied or rejected, and no write failed'
