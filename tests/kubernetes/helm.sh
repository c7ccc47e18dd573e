#!/usr/bin/env bash
# Runs the commands of docs/operate/helm.md on a real Kubernetes. The cluster grows, shrinks, loses a
# volume and restarts while a caller writes. No confirmed write may be lost. The test replaces the
# image paxos-node:latest, and deletes it at the end.
#
#   tests/kubernetes/helm.sh     PAXOSD_BIN: the paxosd to test; default the release build
set -euo pipefail

# shellcheck source=tests/kubernetes/common.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/common.bash"

pages=(docs/operate/helm.md)
# The longest time without a confirmed write. It allows for a slow computer.
pause_s_max=20
grow='helm upgrade paxos k8s/chart --reuse-values --set machines=5 --wait'

start_kubernetes() {
    # As in etc/store.yaml: less gossip leaves processor time for five machines on one computer.
    sed -i 's/^config:$/&\n  gossip: {interval_ms: 1000, suspect_ms: 5000, dead_ms: 15000}/' k8s/chart/values.yaml
    docker build --quiet --tag paxos-node:latest .
    "$KUBERNETES/cluster.sh" start
    "$KUBERNETES/cluster.sh" load paxos-node:latest
    kubectl label namespace default pod-security.kubernetes.io/enforce=restricted
    ip route add 10.96.0.0/16 via 198.18.77.11
}

upgrade() {
    say "helm upgrade $*"
    helm upgrade "$1" k8s/chart --reuse-values "${@:2}" >/dev/null
}

# refused TEXT COMMAND...: the command fails, and prints this text.
refused() {
    ! output=$("${@:2}" 2>&1) || fail "this is not refused: ${*:2}"
    expect "$1"
}

address_of() { kubectl get service "$1" -o 'jsonpath={.spec.clusterIP}'; }

# call ADDRESS PATH OPTION...: with TLS and a token.
call() {
    curl --silent --show-error --noproxy '*' --max-time 30 --cacert paxos-secrets/tls/ca.crt \
        --header "Authorization: Bearer $token" --resolve "paxos.default.svc:6001:$1" \
        "https://paxos.default.svc:6001$2" "${@:3}"
}

# write: puts new keys until the file `enough` exists. Notes each confirmed one with its time.
write() {
    local number=0
    until [[ -e enough ]]; do
        number=$((number + 1))
        if call "$service" "/keys/load/$number" --max-time 5 -X PUT -d "$number" >/dev/null 2>>failed; then
            printf '%s %s\n' "$number" "$SECONDS" >>confirmed
        fi
        sleep 0.1
    done
    printf '%s\n' "$SECONDS" >enough
}

# expect_members RELEASE COUNT: exactly these machines are members, and all are healthy.
expect_members() {
    local acceptors learners
    acceptors=$(seq -s ', ' -f acceptor%g "$2") learners=$(seq -s ', ' -f learner%g "$2")
    soon "that vote: $acceptors"$'\n'"learners that count: $learners"$'\n' kubectl exec "$1-1" -- paxosd members
    soon "$2 of $2 machines healthy" kubectl exec "$1-1" -- paxosd status
}

# has_all_writes POD: the learner of this machine has each confirmed write.
has_all_writes() {
    local address page after='' lost
    address=$(address_of "$1") || return
    : >stored
    while true; do
        page=$(call "$address" "/learner/keys?prefix=load/${after:+&after=$after}") || return
        after=$(jq -r '.keys[-1].key // empty' <<<"$page")
        [[ -n $after ]] || break
        jq -r '.keys[] | "\(.key) \(.value)"' <<<"$page" >>stored
    done
    lost=$(awk '{ print "load/" $1, $1 }' confirmed | sort | comm -23 - <(sort stored))
    printf 'lost: %s\n' "${lost:-nothing}"
}

# Without TLS and tokens: the changes that go wrong, or leave no majority of the old machines.
try_a_plain_cluster() {
    shown 'helm install trial k8s/chart --wait'
    expect_members trial 3
    kubectl exec trial-1 -- paxosd keys put colour blue
    # The new pods find no host.
    kubectl cordon machine{1,2,3}
    upgrade trial --set machines=5
    soon 'not yet members' kubectl exec trial-1 -- paxosd members
    upgrade trial --set machines=3 --wait
    kubectl uncordon machine{1,2,3}
    expect_members trial 3
    upgrade trial --set machines=1 --wait
    expect_members trial 1
    # With --wait, Helm 4 sometimes fails at once because the StatefulSet is still terminating.
    helm uninstall trial
    kubectl wait --for=delete pod/trial-1 --timeout=120s
    helm install trial k8s/chart --set machines=1 --wait
    soon blue kubectl exec trial-1 -- paxosd keys get colour
    helm uninstall trial
}

install_with_secrets() {
    local path
    shown 'mkdir -m 700 paxos-secrets'
    expect_members paxos 3
    output=$(kubectl get pods paxos-{1,2,3} -o 'jsonpath={.items[*].spec.nodeName}')
    [[ $(tr ' ' '\n' <<<"$output" | sort -u | wc -l) == 3 ]] || fail "machines share hosts: $output"
    soon 1 kubectl get poddisruptionbudget paxos -o 'jsonpath={.status.disruptionsAllowed}'
    service=$(address_of paxos)
    token=wrong refused 401 call "$service" /keys
    token=$(kubectl exec paxos-1 -- paxosd users add prometheus --may monitor)
    for path in $(helm template k8s/chart --set monitoring.enabled=true | grep -o '/[a-z/]*metrics$'); do
        soon paxosd_build_info call "$service" "$path"
    done
    token=$(<paxos-secrets/admin.token)
    refused 'lacks paxos-6.crt' upgrade paxos --set machines=7
    refused 'drops tlsSecret' helm upgrade paxos k8s/chart --set machines=5
    start_s3
    shown 'kubectl create secret generic archive-files --from-file archiver'
}

resize() {
    local before processes=(kubectl get pods paxos-{1,2,3} -o 'jsonpath={..containerID}')
    before=$("${processes[@]}")
    shown "$grow"
    expect_members paxos 5
    # The leader is among the machines that leave.
    soon 'leader: paxos-5' kubectl exec paxos-1 -- paxosd members lead paxos-5
    shown 'kubectl exec paxos-1 -- paxosd members'
    expect $'that vote: acceptor1, acceptor2, acceptor3\n'
    shown 'kubectl delete pvc data-paxos-4 data-paxos-5'
    expect_members paxos 3
    shown "$grow"
    expect_members paxos 5
    [[ $("${processes[@]}") == "$before" ]] || fail 'a machine has restarted'
}

lose_a_volume() {
    local before volume=(kubectl get pvc data-paxos-2 -o 'jsonpath={.spec.volumeName}')
    before=$("${volume[@]}")
    shown 'kubectl delete pvc/data-paxos-2 pod/paxos-2'
    expect_members paxos 5
    [[ $("${volume[@]}") != "$before" ]] || fail 'paxos-2 still has its volume'
}

# A rollback shrinks without the Job. A new annotation then replaces each pod, as a new image would.
roll_back_and_restart() {
    say 'helm rollback'
    helm rollback paxos --wait
    expect_members paxos 3
    refused 'data-paxos-4 exists' upgrade paxos --set machines=5
    upgrade paxos --set podAnnotations.restarted=once --wait
    expect_members paxos 3
}

check_the_writes() {
    local pod pause_s revision
    touch enough
    wait "$writer"
    writer=
    pause_s=$(awk -v last="$began" '$NF - last > max { max = $NF - last } { last = $NF }
        END { print max + 0 }' confirmed enough)
    say "$(wc -l <confirmed) writes are confirmed, $(wc -l <failed) failed; the longest pause was $pause_s s"
    sort failed | uniq -c
    for pod in paxos-{1,2,3}; do soon 'lost: nothing' has_all_writes "$pod"; done
    ((pause_s <= pause_s_max)) || fail 'the cluster has stopped serving'
    revision=$(call "$service" /keys/last -X PUT -d write | jq -er .revision)
    soon "revision $revision" kubectl exec deploy/paxos-archiver -- \
        paxosd archive check s3://backups/paxos --key-file /etc/paxosd/archive.key
}

start_kubernetes
try_a_plain_cluster
install_with_secrets
began=$SECONDS
write &
writer=$!
resize
lose_a_volume
roll_back_and_restart
check_the_writes
every_command_ran
say 'no confirmed write is lost'
