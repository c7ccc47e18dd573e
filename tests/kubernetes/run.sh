#!/usr/bin/env bash
# Runs the commands that the documents show for Kubernetes, on a real one with three machines. That
# Kubernetes keeps its state in paxosd. The test replaces the image paxos-node:latest, and deletes it
# at the end.
#
#   tests/kubernetes/run.sh      PAXOSD_BIN: the paxosd to test; default the release build
set -euo pipefail

# shellcheck source=tests/kubernetes/common.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/common.bash"

# archive: the Deployment of the archiver stores the cluster in an S3 server on this computer.
archive() {
    start_s3
    shown 'kubectl apply -f k8s/more/archive.yaml'
    soon 'values through index 2' paxosd_in archive \
        archive check s3://backups/paxos --key-file /etc/paxosd-archive/archive.key
    kubectl delete -f k8s/more/archive.yaml
    kill "$s3"
    s3=
}

# expect_values VALUE...: the cluster has these, and no others.
expect_values() {
    all_well
    output=$(paxosd_in client2 read --all)
    [[ $output == "$(printf '"%s"\n' "$@")" ]] || fail "the values are: $output"
}

# call ADDRESS PATH OPTION...
call() { curl --silent --show-error --noproxy '*' --max-time 30 "http://$1$2" "${@:3}"; }

deploy_edit() {
    say './deploy-paxos-k8s.sh'
    output=$(./deploy-paxos-k8s.sh 2>&1) || fail "$output"
    printf '%s\n' "$output"
    expect 'the nodes already run paxos-node:latest'
}

# findings: those of `paxosd why`, except about this computer, which other tests keep busy. Its
# elections count for ten minutes, together with the changes of the members.
findings() {
    { paxosd_in client1 why --output json || true; } | jq -r '[.findings[] |
        select(.kind | IN("leader_changes", "slow_disk", "process_stalls", "disk_filling") | not)] |
        "findings: \(.)"'
}

# edit_under_load: a typo, four more nodes, and four fewer. No other node restarts.
edit_under_load() {
    local before leader processes=(kubectl get pods -n paxos -o 'jsonpath={..containerID}'
        -l 'app in (acceptor1, acceptor2, learner1, learner2, client1, client2)')
    before=$("${processes[@]}")
    ip route add 10.96.0.0/16 via 198.18.77.11
    start_writer "$(address_of client-services -n paxos)"

    sed 's/heartbeat_ms:/hartbeat_ms:/' k8s/base/01-configmap.yaml | kubectl apply -f -
    soon election.hartbeat_ms ./monitor.sh --target k8s --no-follow
    expect '10 of 10 nodes healthy'
    deploy_edit
    expect 'which has a mistake'

    add_nodes .
    # As on a machine without Rust.
    PAXOSD_BIN=/nowhere deploy_edit
    output=$(paxosd_in client3 members)
    expect $'acceptor3, acceptor4\nlearners that count: learner1, learner2, learner3\n'
    soon '14 of 14 nodes healthy' paxosd_in client3 status

    leader=$(grep -oP '^leader: \K\w+' <<<"$output")
    sed -i -E "/^  - \{name: ($leader|acceptor3|learner3|client3), /d" config/cluster.yaml
    deploy_edit
    expect './cleanup-paxos-k8s.sh --data-of acceptor3 --data-of learner3'
    ./cleanup-paxos-k8s.sh --data-of acceptor3 --data-of learner3 --yes
    soon 'findings: []' findings
    all_well
    say "$(paxosd_in client1 get client1 /metrics | grep '^paxosd_leader_changes')"

    stop_writer
    soon 'lost: nothing' has_all_writes "$(address_of learner1 -n paxos):5001" /keys
    soon 'lost: nothing' has_all_writes "$(address_of learner2 -n paxos):5002" /keys
    [[ $("${processes[@]}") == "$before" ]] || fail 'a node has restarted'
}

remove_everything() {
    say './cleanup-paxos-k8s.sh --yes'
    output=$(./cleanup-paxos-k8s.sh --yes 2>&1) || fail "$output"
    repository
    stop_quickly
}

store_is_well() { soon '3 of 3 machines healthy' "$KUBERNETES/cluster.sh" store status; }

# kubeadm_accepts_the_store: with the configuration that the page shows. This computer fails other
# checks, so all of them only warn.
kubeadm_accepts_the_store() {
    local state=$TOOLS/cluster
    say 'kubeadm init phase preflight'
    # shellcheck disable=SC2016 # These are the fences of a block.
    sed -n '/^apiVersion: kubeadm/,/^```/{/^```/!p}' "$root/docs/use/kubernetes-store.md" |
        sed "s#//10\.0\.0\.#//198.18.77.1#g; s#/etc/kubernetes/pki/paxosd#$state/tls#
            s#/etc/kubernetes/pki#$state/callers#" >kubeadm.yaml
    cat >>kubeadm.yaml <<YAML
kubernetesVersion: $(kubeadm version --output short | grep -o '^v[0-9.]*')
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: 198.18.77.1}
nodeRegistration: {criSocket: "unix://$copy/none.sock"}
YAML
    output=$(KUBEADM_INIT_DRYRUN_DIR=$copy kubeadm init phase preflight --config kubeadm.yaml \
        --dry-run --ignore-preflight-errors all --v 1 2>&1) || fail "$output"
    expect 'validating the external etcd version'
    [[ $output != *'WARNING ExternalEtcd'* ]] || fail "$output"
}

# roll_out_without_the_leader LINE: runs that block. When it has given learner1 its new image, the
# store of Kubernetes loses the machine of its leader until the end.
roll_out_without_the_leader() {
    local killed
    # shellcheck disable=SC2317 # The block calls it.
    kubectl() {
        command kubectl "$@" || return
        [[ $* != 'set image '*/learner1' '* ]] || "$KUBERNETES/cluster.sh" kill-leader >killed
    }
    export -f kubectl
    shown "$1"
    unset -f kubectl
    # The block stops at the first error, and does not fail.
    [[ $(grep -c 'successfully rolled out' <<<"$output") == 10 ]] || fail "$output"
    killed=$(<killed)
    soon '2 of 3 machines healthy' "$KUBERNETES/cluster.sh" store status
    [[ $output != *"leader: ${killed/proposer/machine}"* ]] || fail "$killed still leads: $output"
    "$KUBERNETES/cluster.sh" revive
    store_is_well
}

# helm.sh and controller.sh run their own pages.
mapfile -t pages < <(cd -- "$root" && pages | grep -vxE 'docs/operate/(helm|controller).md')

# shellcheck disable=SC2016 # These are lines of the documents.
{
    shown './deploy-paxos-k8s.sh'
    store_is_well
    soon /registry/deployments/paxos/client1 \
        "$KUBERNETES/cluster.sh" store keys list /registry/deployments/paxos/
    kubeadm_accepts_the_store
    shown 'kubectl apply -k k8s/overlays/minikube'
    shown 'kubectl exec -n paxos deploy/client1 -- /usr/local/bin/paxosd send "hello"'
    expect '10 of 10 nodes healthy'
    expect_values hello
    shown 'curl -s "http://$(minikube ip)/client1/read"'
    expect '"values":["hello"]'

    # This one goes on until somebody stops it.
    find_block 'kubectl port-forward -n paxos service/client1 6001:6001'
    $block >/dev/null &
    soon '"values":["hello"]' curl -s http://127.0.0.1:6001/read
    kill "$!"

    shown 'kubectl get events -n paxos --sort-by=.lastTimestamp'
    expect 'Started container paxosd'

    shown 'kubectl scale deployment acceptor1 -n paxos --replicas=0'
    expect_values hello 'with one acceptor missing'

    ! paxosd_in client1 logs client1 | grep config-applied || fail 'the configuration is new already'
    sed -i 's/^  level: info /  level: debug /' config/cluster.yaml
    shown 'k8s/configmap.sh'
    soon config-applied paxosd_in client1 logs client1
    KUBE_EDITOR="sed -i 's/level: debug /level: info /'" \
        shown 'kubectl edit configmap paxos-config -n paxos'
    expect 'configmap/paxos-config edited'
    soon 'log.level: debug -> info' paxosd_in client1 logs client1

    edit_under_load

    # The restore makes new pods.
    stop_quickly
    archive
    shown 'kubectl create job -n paxos --from=cronjob/backup backup-now'
    expect 'is complete: 2 values'
    paxosd_in client1 send 'after the backup'
    shown 'kubectl apply -f k8s/more/restore.yaml'
    expect_values hello 'with one acceptor missing'
    shown '# copy the five volumes here'
    expect_values hello 'with one acceptor missing'

    # As after an upgrade from a release with smaller volumes. Those here cannot grow.
    sed -i 's/storage: 5Gi/storage: 6Gi/' k8s/base/04-learners.yaml
    # This setting needs a restart, and this overlay has a node of its own.
    sed -i 's/^  format: text /  format: json /' config/cluster.yaml
    cp k8s/more/acceptor4.yaml k8s/overlays/minikube/
    sed -i 's/^resources:$/&\n  - acceptor4.yaml/' k8s/overlays/minikube/kustomization.yaml
    shown './deploy-paxos-k8s.sh --without learner2'
    expect 'learner1-data keeps its 5Gi'
    expect $'  restart: acceptor4\n'
    soon '{"timestamp"' kubectl logs -n paxos deploy/acceptor4
    all_well
    remove_everything

    shown 'kubectl apply -k k8s/overlays/three'
    three=(kubectl exec -n paxos-three deploy/machine2 -- /usr/local/bin/paxosd)
    soon '12 of 12 nodes healthy' "${three[@]}" status
    kubectl delete pod -n paxos-three -l app=machine1
    soon '"hello"' "${three[@]}" read --url paxos.paxos-three:6001
    soon '12 of 12 nodes healthy' "${three[@]}" status
    kubectl delete namespace paxos-three --wait=false

    shown 'paxosd token > node.key'
    all_well
    PAXOSD_TOKEN=$(<token)
    export PAXOSD_TOKEN
    shown 'curl -s --cacert tls/ca.crt -H "Authorization: Bearer $PAXOSD_TOKEN" "https://$(minikube ip):30601/read"'
    expect '"ok":true'
    add_nodes acceptor4
    shown 'paxosd certs tls --config config/cluster.yaml --node acceptor4'
    soon '11 of 11 nodes healthy' paxosd_in client1 status
    remove_everything

    shown './deploy-paxos-k8s.sh --registry registry.example.com/team --tag 0.6.0 --overlay production'
    all_well
    output=$(kubectl get pods -n paxos -l role=acceptor -o 'jsonpath={.items[*].spec.nodeName}')
    [[ $(tr ' ' '\n' <<<"$output" | sort -u | wc -l) == 3 ]] || fail "acceptors share machines: $output"
    # The page says that this fails without the Prometheus Operator, and what it applies all the same.
    sed -i 's#newName: .*#newName: registry.example.com/team/paxos-node#' \
        k8s/overlays/production/kustomization.yaml
    find_block 'kubectl apply -k k8s/overlays/production'
    ! output=$($block 2>&1) || fail 'somebody knows a ServiceMonitor'
    [[ $(grep -c 'no matches for kind' <<<"$output") == 2 ]] || fail "$output"
    expect 'deployment.apps/client2 unchanged'
    docker tag paxos-node:latest paxos-node:0.6.0
    minikube image load paxos-node:0.6.0
    roll_out_without_the_leader 'for node in $(kubectl get deployments -n paxos -o name); do'
    all_well
}
every_command_ran
say 'every command works'
