#!/usr/bin/env bash
# Runs the commands of docs/operate/helm.md on a real Kubernetes. The cluster grows, shrinks, loses a
# volume and restarts while a caller writes. No confirmed write may be lost. The test replaces the
# image paxos-node:latest, and deletes it at the end.
#
#   tests/kubernetes/helm.sh     PAXOSD_BIN: the paxosd to test; default the release build
set -euo pipefail

# This build may download crates, so it must come before common.bash leaves the network.
"$(dirname -- "${BASH_SOURCE[0]}")/../support/released.sh"

# shellcheck source=tests/kubernetes/common.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/common.bash"

pages=(docs/operate/helm.md)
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

# drops VALUES COMMAND...: the chart refuses the command because it drops exactly these values.
drops() { refused "drops values that were given before: $1."$'\n' "${@:2}"; }

# call ADDRESS PATH OPTION...: with a token, and with TLS unless `scheme` is http.
call() {
    CURL_CA_BUNDLE=paxos-secrets/tls/ca.crt curl --silent --show-error --noproxy '*' --max-time 30 \
        --header "Authorization: Bearer $token" --resolve "paxos.default.svc:6001:$1" \
        "${scheme:-https}://paxos.default.svc:6001$2" "${@:3}"
}

# expect_members RELEASE COUNT: exactly these machines are members, and all are healthy and ready.
expect_members() {
    local acceptors learners
    acceptors=$(seq -s ', ' -f acceptor%g "$2") learners=$(seq -s ', ' -f learner%g "$2")
    soon "that vote: $acceptors"$'\n'"learners that count: $learners"$'\n' kubectl exec "$1-1" -- paxosd members
    soon "$2 of $2 machines healthy" kubectl exec "$1-1" -- paxosd status
    # Kubernetes learns it only with its next probe. Until then, the chart refuses a restart.
    seq -f "pod/$1-%g" "$2" | xargs kubectl wait --for=condition=Ready --timeout=30s >/dev/null
}

# expect_all_writes RELEASE: in each of its three learners.
expect_all_writes() {
    local pod
    for pod in "$1"-{1,2,3}; do
        soon 'lost: nothing' has_all_writes "$(address_of "$pod")" /learner/keys
    done
}

# uninstall RELEASE: with --wait, Helm 4 sometimes fails because the StatefulSet is still terminating.
uninstall() {
    helm uninstall "$1"
    soon 'No resources' kubectl get pods -l "app.kubernetes.io/instance=$1,app.kubernetes.io/component=machine"
}

# An upgrade corrects a wrong image of the installation, of an upgrade, and on kept volumes.
correct_mistakes() {
    local wrong=image.tag=wrong,image.pullPolicy=Never
    refused typo-check helm install typo k8s/chart --set "$wrong" --timeout 5s
    upgrade typo --set image.tag=latest --wait
    expect_members typo 3
    kubectl exec typo-1 -- paxosd keys put colour green

    upgrade typo --set "$wrong" --no-hooks
    soon ErrImageNeverPull kubectl get pod typo-3
    refused 'typo-3 is not ready' upgrade typo --set image.tag=latest,machines=2
    upgrade typo --set image.tag=latest --wait
    expect_members typo 3

    # Without the hook, the correction reaches only the last pod. The next upgrade completes it.
    uninstall typo
    helm install typo k8s/chart --set "$wrong" --no-hooks
    soon ErrImageNeverPull kubectl get pod typo-1
    upgrade typo --set image.tag=latest --no-hooks
    soon Running kubectl get pod typo-3
    soon ErrImageNeverPull kubectl get pod typo-1
    upgrade typo --wait
    expect_members typo 3

    # This installation also differs from a limit that the volumes hold.
    uninstall typo
    helm install typo k8s/chart --set "$wrong,config.limits.sessions_max=5000" --no-hooks
    soon ErrImageNeverPull kubectl get pod typo-1
    upgrade typo --set image.tag=latest --wait
    expect_members typo 3
    soon green kubectl exec typo-1 -- paxosd keys get colour
    upgrade typo --set config.limits.sessions_max=100000
    uninstall typo
    kubectl delete pvc -l app.kubernetes.io/instance=typo
}

# The default image of a published chart has the chart's version, so an upgrade may change that image.
follow_the_default_tag() {
    local version
    for version in 1 2; do
        cp -r k8s/chart "chart$version"
        sed -i "s/tag: latest}/tag: v$version}/" "chart$version/templates/_helpers.tpl"
    done
    helm install versions chart1 --set image.pullPolicy=Never --no-hooks
    output=$(helm upgrade versions chart2 --dry-run=server --set image.pullPolicy=Never)
    expect 'image: "paxos-node:v2"'
    helm upgrade versions chart1 --reuse-values --set image.tag=v1 --no-hooks
    drops image.tag helm upgrade versions chart2 --dry-run=server --set image.pullPolicy=Never
    uninstall versions
    kubectl delete pvc -l app.kubernetes.io/instance=versions
}

# A rollback from three machines to one takes the quorum. The advice of `why` brings it back.
roll_back_too_far() {
    upgrade trial --set machines=3 --wait
    expect_members trial 3
    # A kubelet refreshes the file while a pod becomes ready, and the cluster would then shrink properly.
    sleep 10
    helm rollback trial
    kubectl wait --for=delete pod/trial-{2,3} --timeout=120s
    soon 'helm rollback' bash -c '! kubectl exec trial-1 -- paxosd why'
    helm rollback trial --wait
    expect_members trial 3
    kubectl exec trial-1 -- paxosd keys put shape round
}

apply_the_rendered_chart_twice() {
    local key render=(helm template twice k8s/chart --show-only templates/node-key.yaml)
    "${render[@]}" | kubectl apply -f -
    soon . node_key twice-node-key
    key=$(node_key twice-node-key)
    "${render[@]}" | kubectl apply -f -
    [[ $(node_key twice-node-key) == "$key" ]] || fail 'the second apply has changed the node key'
    output=$(jq -n --arg token "$key" '{apiVersion: "authentication.k8s.io/v1", kind: "TokenReview", spec: {$token}}' |
        kubectl create -f - -o 'jsonpath={.status.error}')
    expect 'marked invalid'
    "${render[@]}" | kubectl delete --ignore-not-found -f -
}

# Without TLS and tokens: the changes that go wrong, or leave no majority of the old machines.
try_a_plain_cluster() {
    local key
    shown 'helm install trial k8s/chart --wait'
    expect_members trial 3
    kubectl exec trial-1 -- paxosd keys put colour blue
    expect_closed "$(address_of trial-1):7001/proposer"
    key=$(node_key trial-node-key)
    # The new pods find no host.
    kubectl cordon machine{1,2,3}
    upgrade trial --set machines=5
    soon 'not yet members' kubectl exec trial-1 -- paxosd members
    upgrade trial --set machines=3 --wait
    kubectl uncordon machine{1,2,3}
    expect_members trial 3
    upgrade trial --set machines=1 --wait
    expect_members trial 1
    [[ $(node_key trial-node-key) == "$key" ]] || fail 'an upgrade has changed the node key'
    uninstall trial
    apply_the_rendered_chart_twice
    helm install trial k8s/chart --set machines=1 --wait
    soon blue kubectl exec trial-1 -- paxosd keys get colour
    kubectl delete pvc data-trial-{2,3}
    roll_back_too_far
    uninstall trial
}

# The chart and the program of version 0.5.0 become these, with another user. Then a machine is
# replaced, and tokens come.
upgrade_the_released_chart() {
    local pod
    kubectl delete pvc -l app.kubernetes.io/instance=trial
    mkdir -p released/dist
    git -C "$root" archive 0ac8c190 k8s/chart | tar -x -C released
    cp "$root/target/released/0ac8c190/paxosd" released/dist/
    docker build --quiet --tag paxos-node:0.5.0 --file Dockerfile released
    "$KUBERNETES/cluster.sh" load paxos-node:0.5.0
    helm install trial released/k8s/chart --set image.tag=0.5.0,config.log.level=info --wait
    token=none
    start_writer "$(address_of trial)"
    # The first upgrade derives the earlier values from the objects, and later ones read the record.
    kubectl annotate service trial example.com/added-by=another-tool
    drops 'config.log.level, image.tag' helm upgrade trial k8s/chart --set spread=preferred
    upgrade trial --wait
    expect_members trial 3
    drops 'config.log.level, image.tag' helm upgrade trial k8s/chart --set spread=preferred
    upgrade trial --wait --set image.tag=latest,platformAssignsUser=true \
        --set podSecurityContext.runAsUser=1000650000,podSecurityContext.fsGroup=1000650000
    expect_members trial 3
    expect_closed "$(address_of trial-1):7001/proposer"
    kubectl delete pvc/data-trial-2 pod/trial-2
    expect_members trial 3
    refused 'tokens need three upgrades' upgrade trial --set tokensSecret=trial-tokens,config.api.tokens_file=
    shown 'mkdir -m 700 trial-secrets'
    for pod in trial-{1,2,3}; do
        soon api.node_key_file kubectl logs "$pod"
    done
    expect_members trial 3
    stop_writer
    shown 'helm upgrade trial k8s/chart --reuse-values --set config.api.tokens_file=/etc/paxosd/tokens.yaml'
    soon 401 call "$service" /keys --no-fail
    token=$(<admin.token)
    expect_members trial 3
    expect_all_writes trial
    helm uninstall trial
}

# Typos, and an upgrade while a pod is down, change nothing.
refuse_harm() {
    local before pod objects=(kubectl get configmap/paxos statefulset/paxos -o 'jsonpath={..data}{..generation}')
    before=$("${objects[@]}")
    refused 'did you mean' upgrade paxos --set config.election.timout_ms=500
    refused 'was fixed' upgrade paxos --set config.limits.sessions_max=5000
    refused 'a Secret with tokens.yaml' upgrade paxos --set tokensSecret=paxos-tokns
    refused clusterDomain upgrade paxos --set clusterDomain=cluster.invalid
    refused 'cannot change' upgrade paxos --set volume.size=7Gi
    refused 'new, empty cluster' upgrade paxos --set fullnameOverride=other,tlsSecret=
    refused paxos-check upgrade paxos --set image.tag=wrong,image.pullPolicy=Never --timeout 10s

    kubectl get configmap paxos -o yaml | sed 's/max_age_s/max_aeg_s/' | kubectl replace -f -
    for pod in paxos-{1,2,3}; do soon backup.max_aeg_s kubectl exec "$pod" -- paxosd health; done
    kubectl get configmap paxos -o yaml | sed 's/max_aeg_s/max_age_s/' | kubectl replace -f -

    kubectl cordon machine{1,2,3}
    kubectl delete pod paxos-1
    refused 'paxos-1 is not ready' upgrade paxos --set image.tag=wrong
    upgrade paxos --set "image.tag=wrong,$(grep -o 'forceRevision=[0-9]*' <<<"$output")" --dry-run=server
    kubectl uncordon machine{1,2,3}
    expect_members paxos 3
    [[ $("${objects[@]}") == "$before" ]] || fail 'a refused upgrade has changed something'
    upgrade paxos --force-conflicts --set config.log.level=info

    # A wrong limit that is forced into the ConfigMap can be corrected without force.
    refused 'keep 100000' upgrade paxos --set config.limits.sessions_max=5000
    upgrade paxos --set "config.limits.sessions_max=5000,$(grep -o 'forceRevision=[0-9]*' <<<"$output")"
    refused 'keep 100000' upgrade paxos --set config.limits.sessions_max=6000
    upgrade paxos --set config.limits.sessions_max=100000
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
    drops 'tlsSecret, tokensSecret' helm upgrade paxos k8s/chart --set machines=5
    start_s3
    shown 'kubectl create secret generic archive-files --from-file archiver'
}

# Without --reuse-values, an upgrade must name each earlier value, or confirm that it drops it.
refuse_forgotten_values() {
    local forgetful=(helm upgrade paxos k8s/chart --dry-run=server --set 'tlsSecret=paxos-tls,tokensSecret=paxos-tokens')
    drops 'archiver.enabled, archiver.envSecret, archiver.filesSecret, config.limits.sessions_max, config.log.level, machines' \
        "${forgetful[@]}"
    "${forgetful[@]}" --set "$(sed -n 's/.*confirm it with --set //p' <<<"$output")" >/dev/null
    "${forgetful[@]}" --set valuesComplete=true >/dev/null
}

# The pods of this release never start, so an upgrade that waits for them times out.
refuse_silent_reverts() {
    local retain=config.learner.retain_values
    local plain=(helm upgrade idle k8s/chart --no-hooks --dry-run=server --set nodeSelector.machine=none)
    helm install idle k8s/chart --no-hooks --set "nodeSelector.machine=none,$retain=1000" >/dev/null
    drops "$retain" "${plain[@]}" --values <(printf 'config: {learner: {retain_values: }}\n')
    ! upgrade idle --no-hooks --set "$retain=9000" --wait --timeout 2s || fail 'the pods are ready'
    drops "$retain" upgrade idle --no-hooks --set config.log.level=debug
    expect 'Revision 2 has failed'
    upgrade idle --no-hooks --set "$retain=9000"
    kubectl get configmap idle -o yaml | sed 's/: 9000$/: 90000/' | kubectl replace -f -
    drops 'the edits of the ConfigMap' upgrade idle --no-hooks --server-side=false
    kubectl delete configmap idle
    drops "$retain" "${plain[@]}"
    upgrade idle --no-hooks
    helm uninstall idle --no-hooks
    kubectl delete pvc -l app.kubernetes.io/instance=idle --wait=false
}

resize() {
    local before failures processes=(kubectl get pods paxos-{1,2,3} -o 'jsonpath={..containerID}')
    before=$("${processes[@]}")
    shown "$grow"
    expect_members paxos 5
    refuse_forgotten_values
    # The leader is among the machines that leave.
    soon 'leader: paxos-5' kubectl exec paxos-1 -- paxosd members lead paxos-5
    failures=$(wc -l <failed)
    shown 'kubectl exec paxos-1 -- paxosd members'
    expect $'that vote: acceptor1, acceptor2, acceptor3\n'
    shown 'kubectl delete pvc data-paxos-4 data-paxos-5'
    expect_members paxos 3
    [[ $(wc -l <failed) == "$failures" ]] || fail "shrinking has failed writes: $(tail -n "+$((failures + 1))" failed)"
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

# A deleted claim lasts until its pod ends. No upgrade ends that pod, and the refusal's advice works.
delete_a_claim_by_mistake() {
    kubectl delete pvc data-paxos-5 --wait=false
    refused 'claim data-paxos-5 is being deleted' upgrade paxos --set machines=3
    refused 'claim data-paxos-5 is being deleted' upgrade paxos --set podAnnotations.restarted=once
    expect 'kubectl exec -n default paxos-5 -- paxosd backup - > FILE'
    expect 'kubectl delete pod -n default paxos-5'
    kubectl exec -n default paxos-5 -- paxosd backup - >saved.backup
    paxosd backup --check saved.backup
    kubectl delete pod -n default paxos-5
    soon Running kubectl get pod paxos-5
    expect_members paxos 5
    upgrade paxos --set podAnnotations.restarted=once --dry-run=server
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
    local revision
    stop_writer
    expect_all_writes paxos
    revision=$(call "$service" /keys/last -X PUT -d write | jq -er .revision)
    soon "revision $revision" kubectl exec deploy/paxos-archiver -- \
        paxosd archive check s3://backups/paxos --key-file /etc/paxosd/archive.key
}

start_kubernetes
correct_mistakes
follow_the_default_tag
refuse_silent_reverts
try_a_plain_cluster
scheme=http upgrade_the_released_chart
install_with_secrets
start_writer "$service"
refuse_harm
resize
lose_a_volume
delete_a_claim_by_mistake
roll_back_and_restart
check_the_writes
shown 'helm get values paxos -o yaml > paxos-values.yaml'
shown 'helm uninstall paxos'
expect_members paxos 3
expect_all_writes paxos
every_command_ran
say 'no confirmed write is lost'
