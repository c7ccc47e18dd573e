#!/usr/bin/env bats
# Tests how deploy-paxos-k8s.sh applies an edit. tests/kubernetes/run.sh has real pods.

# bats file_tags=slow

load common
load played

setup() { play_pods && deploy; }

@test "an edit of a setting is applied, and restarts only the nodes that ask for it" {
    sed -i 's/timeout_ms: 300 /timeout_ms: 777 /' config/cluster.yaml
    run deploy
    [[ $status -eq 0 && $output == *'set election.timeout_ms: 300 -> 777'* ]]
    grep -q 'timeout_ms: 777' "$STANDIN/applied"
    no_calls 'build|load|restart|applied Deployment'
    printf 'paxosd_config_pending_restart 1\n' >"$STANDIN/metrics.learner2"
    deploy
    [ "$(calls restart)" = 'restarted learner2' ]
    printf 'paxosd_config_refused 1\n' >"$STANDIN/metrics.client2"
    run deploy
    [[ $status -eq 1 && $output == *'what why says'*'client2 does not run with the new file'* ]]
    no_calls restart
}

# bats test_tags=sample
@test "a removed node stops only when it is no member any more, and keeps its volume" {
    printf 'acceptor3-data\n' >"$STANDIN/objects"
    add_acceptor4 config/cluster.yaml
    sed -i '/name: acceptor3,/d' config/cluster.yaml
    acceptors 1 2 3 4
    run deploy
    [[ $status -eq 1 && $output == *'add: acceptor4'*'remove: acceptor3'*'no node was removed'* ]]
    in_order 'applied ConfigMap' 'applied Deployment' 'name acceptor4'
    no_calls delete
    acceptors 1 2
    run deploy
    [ "$status" -eq 1 ]
    acceptors 1 2 4
    run deploy --without acceptor3
    [[ $status -eq 0 && $output == *'./cleanup-paxos-k8s.sh --data-of acceptor3'* ]]
    [ "$(calls delete | cut -d ' ' -f 3,4 | xargs)" = 'deployment acceptor3 service acceptor3' ]
    no_calls 'build|restart|delete.*data'
}

@test "the next run deletes the Service that an interrupted removal has left" {
    sed -i '/name: client2,/d' config/cluster.yaml
    printf '^delete service\n' >"$STANDIN/denied"
    run deploy
    [[ $status -eq 3 && $output == *'cannot delete the Service client2'* ]]
    rm "$STANDIN/denied"
    deploy
    [ "$(calls delete | cut -d ' ' -f 3,4)" = 'service client2' ]
}

@test "a node that somebody added by hand stops the script, also beside a typo" {
    add_acceptor4 "$STANDIN/running"
    refused 4 '--remove acceptor4'
    printf 'acceptor4 1 1\n' >>"$STANDIN/deployments"
    printf 'elektion: {}\n' >>"$STANDIN/running"
    refused 4 '--remove acceptor4'
    deploy --remove acceptor4
    calls 'delete deployment acceptor4'
}

@test "a wrong edit changes nothing" {
    edit() { sed "$1" "$ROOT/config/cluster.yaml" >config/cluster.yaml; }
    edit s/heartbeat_ms:/hartbeat_ms:/
    refused 1 'config/cluster.yaml:65:3: election.hartbeat_ms'
    edit 's/name: paxos /name: other /'
    refused 4 'fixed when the cluster was formed'
    edit 's/3001/3009/; /name: client2,/d'
    refused 4 'change the address of proposer1 in one run'
    edit 's/ 8388608/ 20MiB/; s/ 16777216/ 32MiB/; /name: client2,/d'
    refused 4 'need a restart first'
    edit 's/host: acceptor2,/host: acceptor2.paxos.svc.cluster.locl,/'
    refused 4 'no Service has the name'
    edit 's/# node_key_file/node_key_file/'
    refused 4 'the pods have no file'
    edit ''
    add_acceptor4 config/cluster.yaml
    make_secrets
    refused 4 'the Secret acceptor4-tls' --overlay minikube-tls --at-once
    printf 'acceptor4-data\n' >"$STANDIN/objects"
    refused 4 'needs an empty volume'
    printf 'elektion: {}\n' >>"$STANDIN/running"
    refused 4 'needs an empty volume'
    edit 's/name: paxos /name: other /'
    refused 4 'fixed when the cluster was formed'
}

@test "the file is judged as the overlay uses it" {
    sed -i 's/# users: false/users: true/' config/cluster.yaml
    refused 1 node_key_file
    make_secrets
    run deploy --overlay minikube-tls --at-once
    [[ $output == *'set api.users: false -> true'*'Applying the manifests'* ]]
    run deploy --overlay three
    [[ $output == *'deploy: machine1'* ]]
}

@test "an overlay that lists acceptor4.yaml keeps working, with an old kubectl too" {
    sed 's/1536Mi/3Gi/' k8s/more/acceptor4.yaml >k8s/overlays/minikube/acceptor4.yaml
    sed -i 's/^resources:$/&\n  - acceptor4.yaml/' k8s/overlays/minikube/kustomization.yaml
    add_acceptor4 config/cluster.yaml
    acceptors 1 2 3 4
    printf 'acceptor4-tls\n' >"$STANDIN/objects"
    make_secrets
    KUSTOMIZE=${KUSTOMIZE%37}21 deploy --overlay minikube-tls --at-once
    grep -q 'memory: 3Gi' "$STANDIN/applied"
    grep -q 'secretName: acceptor4-tls' "$STANDIN/applied"
    deploy
    sed -i s/4004/4104/ config/cluster.yaml
    refused 4 'the pod of acceptor4 has other ports'
    cp "$ROOT/config/cluster.yaml" config/
    refused 4 'remove it from the overlay'
}
