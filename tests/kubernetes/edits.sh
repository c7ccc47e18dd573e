#!/usr/bin/env bash
# Changes a cluster with TLS and tokens under load, on a real Kubernetes. Version 0.5.0 deploys it,
# and no later command names its overlay. Each confirmed write must be there at the end.
#
#   tests/kubernetes/edits.sh      PAXOSD_BIN: the paxosd to test; default the release build
set -euo pipefail

# shellcheck source=tests/kubernetes/common.bash
source "$(dirname -- "${BASH_SOURCE[0]}")/common.bash"

release=0ac8c190
pages=(docs/operate/kubernetes.md)

# call ADDRESS PATH OPTION...: all certificates have the name localhost.
call() {
    curl --silent --show-error --noproxy '*' --max-time 30 --cacert tls/ca.crt --connect-to "::$1" \
        --header "Authorization: Bearer $token" "https://localhost$2" "${@:3}"
}

# deploy_as_planned: exactly the pods that the plan names are replaced.
deploy_as_planned() {
    local before replaced planned
    before=$(pods)
    deploy 0
    replaced=$(comm -23 - <(pods) <<<"$before" | sed 's#pod/##; s/-.*//' | xargs)
    planned=$(sed -n 's/^  restart: //p' <<<"$output" | xargs -n 1 | sort | xargs)
    [[ $replaced == "$planned" ]] || fail "the plan names \"$planned\", but these restarted: $replaced"
}

is_secured() {
    call "$service" /keys >/dev/null
    ! curl --silent --noproxy '*' "http://$service/keys" || fail 'it answers without TLS'
    ! token='' call "$service" /keys 2>/dev/null || fail 'it answers without a token'
}

deploy_the_release() {
    mkdir -p released/dist
    git -C "$root" archive "$release" '*.sh' k8s config .dockerignore | tar -x -C released
    cp "$root/target/released/$release/paxosd" released/dist/
    cp Dockerfile released/
    cd released
    minikube start --driver=docker
    PAXOSD_BIN=$PWD/dist/paxosd shown 'paxosd token > node.key'
    cd ..
    cp -r released/tls .
    token=$(grep -m 1 -E '^[^ ]{30,}$' <<<"$output")
    ip route add 10.96.0.0/16 via 198.18.77.11
}

move_ports() { sed -i -E 's/api_port: ([3-6])00/api_port: \110/; s/_port: 8000/_port: 8100/' config/cluster.yaml; }

upgrade() {
    sed 's/timeout_ms: 300 /timeout_ms: 777 /' "$root/config/cluster.yaml" >config/cluster.yaml
    deploy_as_planned
    [[ $output != *'somebody has edited'* ]] || fail 'the record of the release is misread'
    expect 'https://198.18.77.11:30601'
    is_secured
}

# Without a name server, a pod is ready, but reaches nobody.
break_pods_and_go_back() {
    cat >>k8s/overlays/minikube/kustomization.yaml <<YAML
  - target: {kind: Deployment, labelSelector: role=acceptor}
    patch: |-
      - {op: add, path: /spec/template/spec/dnsPolicy, value: None}
      - {op: add, path: /spec/template/spec/dnsConfig, value: {nameservers: [127.0.0.1]}}
YAML
    deploy 1 --timeout 30
    expect 'no working link with acceptor1'
    cp "$root/k8s/overlays/minikube/kustomization.yaml" k8s/overlays/minikube/
    deploy_as_planned
    expect $'restart: acceptor1\n'
}

add_a_learner_at_full_journals() {
    local count=0
    kubectl scale deployment learner2 -n paxos --replicas=0
    head -c 900000 /dev/zero | tr '\0' x >large
    until output=$(call "$service" /keys/large --no-fail -T large) && [[ $output == *'journals are full'* ]]; do
        ((++count < 1000)) || fail "the journals never fill: $output"
    done
    output=$(paxosd_in client1 why) || true
    say "after $count large writes: $output"
    expect 'add a third learner'
    expect 'edit configmap paxos-config'
    add_nodes learner3
    paxosd certs tls --config config/cluster.yaml --node learner3
    kubectl create secret generic learner3-tls -n paxos \
        --from-file={ca.crt=tls/ca.crt,tls.crt=tls/learner3.crt,tls.key=tls/learner3.key}
    deploy 0 --without learner2
    soon revision call "$service" /keys/large -T large
}

deploy_the_release
start_writer "$(address_of client-services -n paxos):80"
upgrade
move_ports
deploy_as_planned
break_pods_and_go_back
./cleanup-paxos-k8s.sh --data-of acceptor1 --yes
deploy_as_planned
stop_writer
has_writes learner1 learner2

# Full journals stop the writes.
pause_s_max=180
start_writer "$service"
add_a_learner_at_full_journals
stop_writer
has_writes learner1 learner3

./cleanup-paxos-k8s.sh --yes --keep-data
deploy 0
service=$(address_of client-services -n paxos):80
has_writes learner{1..3}
is_secured
say 'the cluster stayed secured, and lost no write'
