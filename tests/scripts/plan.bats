#!/usr/bin/env bats
# Tests what deploy-paxos-k8s.sh remembers, announces and refuses before it changes a cluster.

# bats file_tags=slow

load common
load played

setup() { play_pods; }

secured_nodes() { grep -l 'value: required' "$STANDIN"/stored/Deployment.* | wc -l; }

# keep_only_data: what the cleanup leaves with --keep-data.
keep_only_data() {
    printf 'persistentvolumeclaim/%s-data\n' acceptor{1..3} learner{1,2} >"$STANDIN/claims"
    ./cleanup-paxos-k8s.sh --yes --keep-data
    no_calls 'delete .*paxos-config'
    rm "$STANDIN"/{deployments,stored/Deployment.*}
}

@test "the plain command keeps TLS and tokens, also without a record or with only the data left" {
    make_secrets
    deploy --overlay minikube-tls
    sed -i 's/timeout_ms: 300 /timeout_ms: 777 /' config/cluster.yaml
    WSL_DISTRO_NAME=Ubuntu run deploy
    [[ $status -eq 0 && $output == *'overlay of this cluster: minikube-tls'*'no pod restarts'* ]]
    [[ $output == *https://192.0.2.9:30601*port-forward*https://localhost:6001* ]]
    rm "$STANDIN/paxosd-options"
    refused 0 'no pod restarts' --dry-run
    # Somebody has switched them on with kubectl.
    printf '|paxos-node|latest|minikube' >"$STANDIN/paxosd-options"
    keep_only_data
    sed -i 's/value: required/value: optional/' k8s/tls/kustomization.yaml
    refused 4 'would stop demanding: TLS.'
    cp "$ROOT/k8s/tls/kustomization.yaml" k8s/tls/
    deploy
    [ "$(secured_nodes)" -eq 10 ]
}

# bats test_tags=sample
@test "only an overlay on the command line takes protection away" {
    deploy --overlay minikube-tls
    sed -i 's/value: required/value: optional/' k8s/tls/kustomization.yaml
    refused 4 'would stop demanding: TLS.'
    refused 0 'stop demanding: TLS' --overlay minikube-tls --dry-run
    refused 4 'could not talk to the other nodes' --overlay minikube
    run deploy --overlay minikube --at-once
    [[ $status -eq 0 && $output == *'stop demanding: TLS, tokens'* && $(secured_nodes) -eq 0 ]]
    refused 4 'cannot start without the Secret' --overlay minikube-tls --at-once
}

@test "the registry is remembered, and a forgotten overlay publishes nothing" {
    printf production >"$STANDIN/context"
    deploy --registry registry.example.com/team --tag 7 --overlay production
    refused 0 'using registry.example.com/team/paxos-node:7' --dry-run
    [[ $output == *'no pod restarts'* ]]
    no_calls '^minikube'
    touch "$STANDIN/minikube" Cargo.lock
    refused 1 'kubectl talks to "production"' --overlay minikube
    refused 4 'Name the version with --tag'
    rm "$STANDIN/paxosd-options"
    refused 4 'no record of its overlay'
    refused 4 'would publish ports by: NodePort, Ingress' --registry registry.example.com/team
    refused 0 'using registry.example.com/team/paxos-node:8' --overlay production --tag 8 --dry-run
}

@test "a dry run names each pod that would restart, and why" {
    refused 3 'does not start Minikube' --dry-run
    deploy
    # Its webhook was not ready.
    rm "$STANDIN"/stored/Ingress.*
    printf 'paxosd_config_pending_restart 1\n' >"$STANDIN/metrics.client2"
    sed -i s/4002/4102/ config/cluster.yaml
    refused 0 '
  restart: acceptor2
    the pod changes: ports
    these settings need it: api_port
  restart: client2
    an earlier edit waits for it

This was a dry run' --dry-run
    touch Cargo.lock
    patch_pods resources/requests/cpu 70m
    refused 0 $'proposer3\n    the image is new\n    the pod changes: resources\n' --dry-run
    no_calls 'minikube (start|addons)'
}

@test "the store must fit into the pods of the learners" {
    deploy
    printf 'keys: {max_bytes: 2GiB}\n' >>config/cluster.yaml
    refused 4 'learner1 may need 3067 MiB of memory, but its pod has 2304 MiB'
    patch_pods resources/limits/memory 3Gi
    refused 0 'set keys.max_bytes' --dry-run
}

@test "the file must fit kept volumes" {
    deploy
    keep_only_data
    printf 'keys: {max_bytes: 2GiB}\n' >>config/cluster.yaml
    refused 4 'may need 3067 MiB'
    sed -i 's/name: paxos /name: other /' config/cluster.yaml
    refused 4 'the kept volumes were written with another file'
    sed '/name: acceptor[23],/d' "$ROOT/config/cluster.yaml" >config/cluster.yaml
    refused 4 'nodes that the file lacks: acceptor'
    # Earlier releases deleted the ConfigMap.
    rm "$STANDIN"/{running,stored/ConfigMap.*}
    refused 4 'nodes that the file lacks: acceptor'
    cp "$ROOT/config/cluster.yaml" config/
    rm "$STANDIN/stored/PersistentVolumeClaim.learner1-data"
    printf 'paxos|pv1|learner1-data|Released|Delete|/tmp/hostpath-provisioner/paxos/learner1-data\n' \
        >"$STANDIN/volumes"
    refused 4 'would give it back to: learner1.'
}
