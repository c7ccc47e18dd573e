#!/usr/bin/env bats
# Tests deploy-paxos-k8s.sh and cleanup-paxos-k8s.sh with fake tools that record how they are called.

load common

# document KIND NAME [IMAGE]: one document of the manifests, as kustomize writes it.
document() {
    printf -- '---\napiVersion: v1\nkind: %s\nmetadata:\n  labels:\n    name: other\n' "$1"
    printf '  name: %s\n  namespace: paxos\nspec:\n' "$2"
    [[ -z ${3-} ]] || printf '  template:\n    containers:\n      - image: %s\n' "$3"
}

setup() {
    with_stand_ins
    # The scripts stand in a copy of the repository, with manifests as small as can be.
    export COPY=$BATS_TEST_TMPDIR/repository
    mkdir -p "$COPY"/k8s/overlays/{minikube,production}
    ln -s "$ROOT"/*.sh "$ROOT/scripts" "$COPY/"
    cp -r "$ROOT/config" "$COPY/"
    cp -r "$ROOT"/k8s/{base,tls} "$COPY/k8s/"
    touch "$COPY"/k8s/overlays/{minikube,production}/kustomization.yaml
    for name in proposer1 acceptor1; do
        printf '%s 1 \n' "$name" >>"$STANDIN/deployments"
        printf '%s 1 1\n' "$name" >>"$STANDIN/deployments.next"
        printf '%s Pending ContainerCreating\n' "$name" >>"$STANDIN/pods"
        document Deployment "$name" paxos-node:latest >>"$STANDIN/manifests"
    done
    printf 'minikube' >"$STANDIN/context"
}

deploy() { "$COPY/deploy-paxos-k8s.sh" "$@"; }
cleanup() { "$COPY/cleanup-paxos-k8s.sh" "$@"; }

@test "deploy starts Minikube, builds outside of it, applies, waits, and says what is next" {
    run deploy
    [ "$status" -eq 0 ]
    in_order '^minikube start --driver=docker --container-runtime=docker$' \
        '^minikube addons enable ingress' '^kubectl kustomize .*/k8s/overlays/minikube$' \
        '^docker build -t paxos-node:latest' '^docker \(in tcp://192.0.2.9:2376\) load' \
        '^kubectl apply -f -$' \
        '^kubectl get deployments .*jsonpath' '^kubectl get pods -n paxos -o wide'
    grep -q 'image: paxos-node:latest' "$STANDIN/applied"
    [[ $output == *'… proposer1'*ContainerCreating* && $output == *'✓ proposer1'*ready* ]]
    [[ $output == *http://192.0.2.9:30601* && $output == *./run.sh* ]]
    no_calls '^docker push'
    no_calls restarted
}

@test "deploy leaves a Minikube alone that runs already" {
    touch "$STANDIN/minikube"
    run deploy
    [ "$status" -eq 0 ]
    no_calls '^minikube start'
}

@test "a Minikube that was stopped is started as it is" {
    touch "$STANDIN/minikube_stopped"
    run deploy
    [ "$status" -eq 0 ]
    calls '^minikube start$'
}

@test "a Minikube without a Docker inside gets the image loaded" {
    touch "$STANDIN/no_docker_env"
    run deploy --tag 7
    [ "$status" -eq 0 ]
    in_order '^docker build -t paxos-node:7' '^minikube image load paxos-node:7'
    grep -q 'image: paxos-node:7$' "$STANDIN/applied"
    rm "$STANDIN/no_docker_env"
    printf 'containerd://2.3.4' >"$STANDIN/runtime"
    : >"$STANDIN/calls"
    run deploy --tag 8
    [ "$status" -eq 0 ]
    in_order '^docker build -t paxos-node:8' '^minikube image load paxos-node:8'
    no_calls 'docker-env'
}

@test "with a registry it pushes, needs no Minikube, and the manifests name what was pushed" {
    sed -i 's#paxos-node:latest#registry.example.com/paxos-node:0.1.0#' "$STANDIN/manifests"
    printf 'production' >"$STANDIN/context"
    run deploy --registry registry.example.com:5000/team/ --image our-paxos --tag 1.2 \
        --overlay production
    [ "$status" -eq 0 ]
    in_order 'overlays/production$' \
        '^docker build -t registry.example.com:5000/team/our-paxos:1.2 ' \
        '^docker push registry.example.com:5000/team/our-paxos:1.2' 'apply'
    grep -q ' image: registry.example.com:5000/team/our-paxos:1.2$' "$STANDIN/applied"
    no_calls '^minikube'
}

@test "the image is built once, and again only for other sources or options" {
    builds() { deploy "$@" >/dev/null && grep -c '^docker build' "$STANDIN/calls"; }
    ready acceptor1
    [ "$(builds)" -eq 1 ]
    no_calls OPTIMIZE
    # On another computer, whose Docker lacks the image.
    rm "$STANDIN/label"
    sed -i 's/level: info/level: warn/' "$COPY/config/cluster.yaml"
    [ "$(builds)" -eq 1 ]
    touch "$COPY/Cargo.lock"
    [ "$(builds)" -eq 2 ]
    [ "$(builds --optimize)" -eq 3 ]
    calls OPTIMIZE=yes
    [ "$(builds)" -eq 3 ]
    printf '2147483648' >"$STANDIN/memory"
    run deploy --rebuild
    [[ $output == *'Docker has 2048 MiB'*'building paxos-node'* ]]
}

@test "the earlier sources replace an image that does not start" {
    ready acceptor1 acceptor2
    deploy
    touch "$COPY/Cargo.lock"
    printf acceptor1 >"$STANDIN/stuck"
    run deploy --timeout 1
    [ "$status" -eq 1 ]
    rm "$COPY/Cargo.lock" "$STANDIN/calls"
    run deploy --timeout 1
    in_order ' load$' 'restarted acceptor1'
    no_calls 'restarted acceptor2'
}

@test "an image for another CPU type is not built" {
    printf 'arm64\narm64\n' >"$STANDIN/architectures"
    run deploy --registry registry.example.com
    [[ $status -eq 1 && $output == *DOCKER_DEFAULT_PLATFORM=linux/arm64* ]]
    no_calls 'build|apply'
    DOCKER_DEFAULT_PLATFORM=linux/arm64 deploy --registry registry.example.com
    printf 'amd64\n' >>"$STANDIN/architectures"
    run deploy --registry registry.example.com
    [[ $status -eq 0 && $output == *'kubernetes.io/arch: amd64'* ]]
}

@test "outside of Minikube it publishes open ports only if the overlay is named" {
    printf company >"$STANDIN/context"
    cat "$ROOT"/k8s/base/{01-configmap,07-nodeport-services}.yaml | sed '1i---' >>"$STANDIN/manifests"
    run deploy --registry registry.example.com
    [[ $status -eq 4 && $output == *'add --overlay production'* ]]
    no_calls 'docker (build|push)'
    deploy --registry registry.example.com --overlay minikube
}

@test "outside of Minikube it warns first and last if anybody could write" {
    local warning='Whoever reaches them can read and write everything'
    warnings() { deploy --overlay minikube "$@" 2>&1 | grep -c "$warning" || true; }
    [ "$(warnings --registry registry.example.com)" -eq 0 ]
    cat "$ROOT"/k8s/base/{01-configmap,07-nodeport-services}.yaml >"$BATS_TEST_TMPDIR/open"
    sed '1i---' "$BATS_TEST_TMPDIR/open" >>"$STANDIN/manifests"
    run deploy --registry registry.example.com --overlay minikube
    [ "$status" -eq 0 ]
    [[ $output == *"$warning"*'Preparing the image'*'Next:'*"$warning"* ]]
    [ "$(warnings --registry '')" -eq 0 ]
    # As k8s/tls is rendered: while tokens are being switched on, and afterwards.
    printf -- '---\nenv:\n' >>"$STANDIN/manifests"
    printf '        - name: PAXOSD__API__TOKENS_FILE\n          value: ""\n' >>"$STANDIN/manifests"
    [ "$(warnings --registry registry.example.com)" -eq 2 ]
    sed -i '$s#""#/etc/paxosd-access/tokens.yaml#' "$STANDIN/manifests"
    [ "$(warnings --registry registry.example.com)" -eq 0 ]
    sed -i '$d; s/# tokens_file:/tokens_file:/' "$STANDIN/manifests"
    [ "$(warnings --registry registry.example.com)" -eq 0 ]
}

# ready NAME...: these Deployments are there, each with its pod.
ready() {
    touch "$STANDIN/minikube" "$STANDIN/namespace"
    rm -f "$STANDIN/deployments.next"
    printf '%s 1 1\n' "$@" >"$STANDIN/deployments"
    local name
    for name in "$@"; do
        document Deployment "$name" paxos-node:latest
    done >"$STANDIN/manifests"
}

# applied: how many times something was applied.
applied() { grep -c '^kubectl apply -f' "$STANDIN/calls"; }

@test "nodes that are ready are brought up to date one by one, after all else" {
    ready acceptor1 acceptor2 gone
    {
        document Namespace paxos | tail -n +2
        document Service acceptor1
        for name in acceptor1 acceptor2 proposer1; do
            document Deployment "$name" paxos-node:latest
        done
        document Ingress acceptor2
    } >"$STANDIN/manifests"
    run deploy --tag 7 --overlay minikube
    [ "$status" -eq 0 ]
    in_order 'applied Namespace' 'applied Service' 'applied Ingress' 'name proposer1' 'apply' \
        'applied Deployment' 'name acceptor1' 'get deployments' 'patch deployment acceptor1' \
        'applied Deployment' 'name acceptor2' 'get deployments' 'patch deployment acceptor2'
    [ "$(grep -c 'image: paxos-node:7$' "$STANDIN/applied")" -eq 3 ]
    [ "$(applied)" -eq 4 ]
    no_calls 'gone'
}

# in_staging NAME...: these nodes are ready, in the namespace that the overlay names.
in_staging() {
    ready "$@"
    sed -i 's/namespace: paxos$/namespace: staging/' "$STANDIN/manifests"
    printf staging >"$STANDIN/namespace"
}

@test "in the namespace of an overlay, too, the nodes are updated one by one" {
    in_staging acceptor1 acceptor2
    run deploy --tag 7 --timeout 5
    [ "$status" -eq 0 ]
    in_order 'name acceptor1' 'get deployments.* -n staging' 'patch deployment acceptor1 .*-n staging' \
        '^kubectl apply' 'name acceptor2' 'patch deployment acceptor2 .*-n staging'
    no_calls '-n paxos'
    [[ $output == *'export PAXOS_NAMESPACE=staging'* ]]
}

@test "nothing is applied if it is unclear which namespace is meant" {
    in_staging acceptor1
    PAXOS_NAMESPACE=live run deploy
    [ "$status" -eq 1 ]
    [[ $output == *'is for the namespace staging, but PAXOS_NAMESPACE is live'* ]]
    document Deployment acceptor2 paxos-node:latest >>"$STANDIN/manifests"
    run deploy
    [ "$status" -eq 1 ]
    [[ $output == *'must be in one namespace'* ]]
    sed -i '/namespace:/d' "$STANDIN/manifests"
    run deploy
    [ "$status" -eq 1 ]
    [[ $output == *'must be in one namespace'* ]]
    no_calls 'apply|build'
}

@test "cleanup follows the overlay or the variable, and spares a namespace that others use" {
    in_staging acceptor1
    printf 'acceptor1 paxosd\nshop web proxy\n' >"$STANDIN/programs"
    PAXOS_NAMESPACE=staging run cleanup --yes
    [ "$status" -eq 4 ]
    [[ $output == *'the namespace staging also runs: shop.'* ]]
    no_calls 'delete'
    sed -i /shop/d "$STANDIN/programs"
    run cleanup --yes --overlay production
    [ "$status" -eq 0 ]
    in_order 'delete deployments -l role=client -n staging' 'delete namespace staging'
    no_calls '(-n|namespace) paxos'
}

@test "the programs come before the configuration, which they alone may know" {
    ready acceptor1 acceptor2
    {
        document ConfigMap paxos-config | tail -n +2
        document Service acceptor1
        document Deployment acceptor1 paxos-node:latest
        document Deployment acceptor2 paxos-node:latest
    } >"$STANDIN/manifests"
    run deploy --tag 7
    [ "$status" -eq 0 ]
    in_order 'applied Service' 'name acceptor1' 'name acceptor2' 'applied ConfigMap'
    # A node that is new needs its place in the configuration first.
    document Deployment learner3 paxos-node:latest >>"$STANDIN/manifests"
    : >"$STANDIN/calls"
    run deploy --tag 8
    in_order 'applied ConfigMap' 'name acceptor1' 'name acceptor2'
}

@test "the file stays old if the last node does not come back with the new program" {
    ready acceptor1 acceptor2
    document ConfigMap paxos-config >>"$STANDIN/manifests"
    printf acceptor2 >"$STANDIN/stuck"
    run deploy --tag 7 --timeout 1
    [[ $status -eq 1 && $output == *'acceptor2 did not come back'* ]]
    no_calls 'applied ConfigMap'
}

@test "a volume that cannot grow keeps its size, and the upgrade goes on" {
    ready learner1
    local name
    for name in learner{1,2,3}-data; do
        document PersistentVolumeClaim "$name"
        printf '  resources:\n    requests:\n      storage: 5Gi\n'
    done >>"$STANDIN/manifests"
    printf 'learner1-data 4Gi\nlearner2-data 5Gi\n' >"$STANDIN/sizes"
    sizes() { sed -n 's/^      storage: //p' "$STANDIN/applied" | xargs; }
    run deploy --tag 7
    [ "$status" -eq 0 ]
    [ "$(grep -c 'keeps its' <<<"$output")" -eq 1 ]
    [[ $output == *'learner1-data keeps its 4Gi, because Kubernetes cannot change it to 5Gi'* ]]
    [ "$(sizes)" = '4Gi 5Gi 5Gi' ]
    calls 'patch deployment learner1'
    rm "$STANDIN/applied"
    touch "$STANDIN/expands"
    run deploy --tag 7
    [[ $status -eq 0 && $output != *'keeps its'* ]]
    [ "$(sizes)" = '5Gi 5Gi 5Gi' ]
}

@test "an image that is new under its old name is taken up by nodes that run" {
    ready acceptor1 acceptor2
    run deploy
    [ "$status" -eq 0 ]
    in_order 'name acceptor1' 'restarted acceptor1' \
        'get deployments' 'patch deployment acceptor1 .*sha256:new' \
        'name acceptor2' 'restarted acceptor2' \
        'get deployments' 'patch deployment acceptor2'
    : >"$STANDIN/calls"
    run deploy
    [ "$status" -eq 0 ]
    no_calls 'restarted'
}

@test "a restart is tried again while Kubernetes changes the Deployment, but not for ever" {
    ready acceptor1
    seq 4 >"$STANDIN/conflicts"
    deploy
    calls 'restarted acceptor1'
    seq 5 >"$STANDIN/conflicts"
    touch "$COPY/Cargo.lock"
    run deploy
    [[ $status -eq 3 && $output == *'cannot update the Deployment acceptor1'*Conflict* ]]
}

@test "a node that does not come back stops it, and the next run goes on where it stopped" {
    ready acceptor1 acceptor2 acceptor3
    printf acceptor2 >"$STANDIN/stuck"
    run deploy --timeout 1
    [ "$status" -eq 1 ]
    [[ $output == *'acceptor2 did not come back'*'To go back'*'--without acceptor2'* ]]
    no_calls 'acceptor3'
    # It is still away: those that are ready stay as they are.
    : >"$STANDIN/calls"
    run deploy --timeout 1
    [ "$status" -eq 1 ]
    [[ $output == *'acceptor2: '*'--without NAME'*'--at-once'* ]]
    in_order 'name acceptor2' 'restarted acceptor2'
    no_calls 'acceptor[13]'
    # It is back.
    rm "$STANDIN/stuck"
    sed -i 's/^acceptor2 1 $/acceptor2 1 1/' "$STANDIN/deployments"
    : >"$STANDIN/calls"
    run deploy
    [ "$status" -eq 0 ]
    in_order 'restarted acceptor2' 'restarted acceptor3'
    no_calls 'restarted acceptor1'
}

# roles: the manifests of three acceptors and two learners, all of them ready but for acceptor3.
roles() {
    ready acceptor1 acceptor2 acceptor3 learner1 learner2
    sed -i 's/^acceptor3 1 1/acceptor3 1 /' "$STANDIN/deployments"
    sed -i -E 's/^  name: ((acceptor|learner).)$/    role: \2\n  name: \1/' "$STANDIN/manifests"
}

@test "a node that is lost can be left out, and the others are updated" {
    roles
    run deploy --timeout 1
    [ "$status" -eq 1 ]
    no_calls 'applied name acceptor1'
    : >"$STANDIN/calls"
    run deploy --timeout 1 --without acceptor3
    [ "$status" -eq 0 ]
    [[ $output == *'Every acceptor that is left is needed'* ]]
    in_order 'applied name acceptor1' 'applied name acceptor2' 'applied name learner2'
    no_calls 'applied name acceptor3|(restarted|patch deployment) acceptor3'
}

@test "so many cannot be left out that nobody could write or read" {
    roles
    run deploy --without acceptor3 --without acceptor1
    [ "$status" -eq 2 ]
    [[ $output == *'without acceptor3 acceptor1 only 1 of 3 acceptors are left, and 2 are needed'* ]]
    run deploy --without learner1 --without=learner2
    [ "$status" -eq 2 ]
    [[ $output == *'there is no learner left'* ]]
    run deploy --without acceptor9
    [ "$status" -eq 2 ]
    [[ $output == *'no node called acceptor9'* ]]
    no_calls 'apply|build'
}

@test "without the Prometheus Operator its objects are left out, and the rest goes on" {
    ready acceptor1
    {
        document ServiceMonitor paxos
        document PrometheusRule paxos
        document Service acceptor1
    } >>"$STANDIN/manifests"
    run deploy
    [ "$status" -eq 0 ]
    [[ $output == *'the Prometheus Operator is not installed'* ]]
    in_order 'applied Service' 'restarted acceptor1'
    no_calls 'applied (ServiceMonitor|PrometheusRule)'
    printf 'podmonitors.monitoring.coreos.com\nservicemonitors.monitoring.coreos.com\n' \
        >"$STANDIN/kinds"
    run deploy
    [ "$status" -eq 0 ]
    [[ $output != *'Prometheus'* ]]
    calls 'applied ServiceMonitor'
    calls 'applied PrometheusRule'
}

@test "a new version is waited for, not the pods of the one before" {
    # Kubernetes still counts the old pod as ready while it has not acted on the change.
    run bash -c 'source "$1/scripts/lib/common.sh"; source "$1/scripts/lib/target.sh"
        source "$1/scripts/lib/pods.sh"
        errors=/dev/stderr
        kubectl() { [[ $2 == pods ]] || printf "%s\n" "$said"; }
        for said in "a|1|1|2|1|1|1" "a|1|1|2|2||1" "a|1||2|2|1|1" "a|1|1|2|2|1|1"; do
            look_at_pods
            if is_ready a; then echo ready; else echo waits; fi
        done' _ "$ROOT"
    [ "$output" = $'waits\nwaits\nwaits\nready' ]
}

@test "all nodes at once only where that is said" {
    ready acceptor1 acceptor2
    run deploy --at-once
    [ "$status" -eq 0 ]
    [ "$(applied)" -eq 1 ]
    in_order 'name acceptor1' 'name acceptor2' 'restarted acceptor1' 'restarted acceptor2' \
        'patch deployment'
}

@test "each option may be given twice" {
    roles
    local options=(--at-once --no-controller --optimize --rebuild --tag 7 --timeout 5
        --overlay minikube --without acceptor3 --remove gone)
    deploy "${options[@]}" "${options[@]}" --dry-run --dry-run
    no_calls 'apply -f'
    deploy "${options[@]}" "${options[@]}"
    [ "$(applied)" -eq 1 ]
}

@test "a build, a push or an apply that fails ends the run" {
    ready acceptor1 acceptor2
    local verb
    for verb in build push; do
        printf '%s' "$verb" >"$STANDIN/docker_fails"
        run deploy --registry registry.example.com
        [[ $status -eq 7 && $output == *"$verb has failed"* && $output != *Next:* ]]
        no_calls 'apply -f|restarted'
    done
    rm "$STANDIN/docker_fails"
    printf '^apply -f\n' >"$STANDIN/denied"
    run deploy
    [[ $status -eq 1 && $output == *Forbidden* && $output != *Next:* ]]
    [ "$(applied)" -eq 1 ]
    no_calls restarted
}

@test "a short outage of Kubernetes between two restarts does not end the run" {
    ready acceptor1 acceptor2
    # shellcheck disable=SC2317 # The stand-in calls it.
    on_call() {
        [[ $1 != 'restarted'*acceptor1 ]] || touch "$STANDIN/outage"
        [[ $1 != 'get deployments,'* ]] || ! rm "$STANDIN/outage" 2>/dev/null || exit 1
    }
    export -f on_call
    deploy
    in_order 'restarted acceptor1' 'restarted acceptor2'
    on_call() { [[ $1 != 'restarted'* ]] || touch "$STANDIN/away"; }
    run deploy --timeout 1 --tag 8
    [[ $status -eq 3 && $output == *'was refused'* ]]
}

@test "a lost node gets the advice to leave it out, also if no other node changes" {
    ready acceptor1 acceptor2
    deploy
    sed -i 's/^acceptor2 1 1/acceptor2 1 /' "$STANDIN/deployments"
    run deploy --timeout 1
    [[ $status -eq 1 && $output == *'acceptor2: '*'--without NAME'* ]]
}

@test "the script says so if its planner ends early" {
    cat >"$STANDIN/paxosd" <<SCRIPT
#!/usr/bin/env bash
[[ \$1 != deploy-steps ]] || exit 0
exec "$PAXOSD_BIN" "\$@"
SCRIPT
    chmod +x "$STANDIN/paxosd"
    PAXOSD_BIN=$STANDIN/paxosd run deploy
    [[ $status -eq 1 && $output == *'deploy-steps has ended before the last step'* ]]
}

@test "nothing is applied where kubectl does not say what is there" {
    ready acceptor1
    touch "$STANDIN/forbidden"
    run deploy
    [ "$status" -eq 3 ]
    [[ $output == *'deployments.apps is forbidden'* ]]
    no_calls 'apply'
}

@test "deploy gives up in time, and says which pods are not ready and why" {
    rm "$STANDIN/deployments.next"
    local begun=$SECONDS
    run deploy --timeout 2
    [ "$status" -eq 1 ]
    ((SECONDS - begun < 20))
    [[ $output == *'acceptor1: ContainerCreating'*'describe pod -l app=acceptor1 -n paxos'* ]]
    no_calls 'scale'
    [[ $output == *'kubectl get events -n paxos'* ]]
}

@test "the reason is told by whoever knows it best" {
    rm "$STANDIN/deployments.next"
    printf '%s 1 \n' proposer2 acceptor2 learner1 >>"$STANDIN/deployments"
    for name in proposer2 acceptor2 learner1; do
        document Deployment "$name" paxos-node:latest
    done >>"$STANDIN/manifests"
    printf '%s\n' 'proposer1 Running CrashLoopBackOff' 'acceptor1 Pending  Unschedulable' \
        'acceptor2 Pending  Unschedulable' 'learner1 Pending ContainerCreating' >"$STANDIN/pods"
    printf 'first\npaxosd: port 3001 is in use\n\n' >"$STANDIN/log.proposer1"
    printf '0/3 nodes are available: 3 Insufficient memory.' >"$STANDIN/scheduler.acceptor1"
    printf 'pod has unbound immediate PersistentVolumeClaims' >"$STANDIN/scheduler.acceptor2"
    printf 'older\nstorageclass.storage.k8s.io "fast" not found\n' \
        >"$STANDIN/warning.acceptor2-data"
    printf 'MountVolume.SetUp failed\n' >"$STANDIN/warning.learner1-abc"
    printf 'pods "proposer2" is forbidden: violates PodSecurity' >"$STANDIN/refused.proposer2"
    run deploy --timeout 1
    [ "$status" -eq 1 ]
    [[ $output == *'proposer1: CrashLoopBackOff'$'\n''    paxosd: port 3001 is in use'$'\n'* ]]
    [[ $output == *'kubectl logs -n paxos deploy/proposer1 --previous'* ]]
    [[ $output == *'acceptor1: Unschedulable'$'\n''    0/3 nodes are available: 3 Insuff'* ]]
    [[ $output == *'acceptor2: Unschedulable'$'\n''    storageclass.storage.k8s.io "fast" not f'* ]]
    [[ $output == *'learner1: ContainerCreating'$'\n''    MountVolume.SetUp failed'* ]]
    [[ $output == *'proposer2: no pod yet'$'\n''    pods "proposer2" is forbidden'* ]]
    no_calls 'kubectl scale'
    [[ $output != *'kubectl scale'* ]]
}

@test "deploy says what is missing before it does anything" {
    run deploy --overlay nowhere
    [ "$status" -eq 1 ]
    [[ $output == *k8s/overlays/nowhere* ]]
    for bad in '--tag a:b' '--image A' '--registry a;b' '--timeout 0' '--tag'; do
        # shellcheck disable=SC2086 # The words of a line are its arguments.
        run deploy $bad
        [ "$status" -eq 2 ]
    done
    touch "$STANDIN/docker_away"
    run deploy
    [ "$status" -eq 1 ]
    [[ $output == *'Docker does not answer: Cannot connect'* ]]
    rm "$STANDIN/docker_away"
    touch "$STANDIN/minikube"
    printf 'production' >"$STANDIN/context"
    run deploy
    [ "$status" -eq 1 ]
    [[ $output == *'kubectl talks to "production"'* ]]
    no_calls 'apply|build'
    local tool
    for tool in docker kubectl minikube; do
        mv "$STANDIN/bin/$tool" "$STANDIN/"
        run deploy
        [ "$status" -eq 1 ]
        [[ $output == *"$tool is missing; ./setup-kubernetes-wsl.sh"* ]]
        mv "$STANDIN/$tool" "$STANDIN/bin/"
    done
}

@test "manifests without our image are not applied" {
    printf 'image: nginx\n' >"$STANDIN/manifests"
    run deploy
    [ "$status" -eq 1 ]
    [[ $output == *'no container in'*'paxos-node'* ]]
    no_calls 'apply'
}

@test "cleanup removes in reverse order, names the data, and asks for each step" {
    touch "$STANDIN/namespace" "$STANDIN/minikube"
    printf 'persistentvolumeclaim/acceptor1\n' >"$STANDIN/claims"
    run cleanup <<<$'y\ny\nn\ny\n'
    [ "$status" -eq 0 ]
    [[ $output == *'Remove the namespace paxos from the cluster "minikube"?'* ]]
    [[ $output == *'These volumes hold the data'*persistentvolumeclaim/acceptor1* ]]
    in_order 'delete ingresses' 'delete deployments -l role=client' 'role=learner' \
        'role=acceptor' 'role=proposer' 'delete services' 'delete configmaps' \
        'delete persistentvolumeclaims acceptor1' 'delete namespace paxos' '^minikube delete'
    no_calls '^minikube stop'
}

@test "who does not say yes keeps the volumes, and their namespace" {
    touch "$STANDIN/namespace"
    printf 'persistentvolumeclaim/acceptor1\n' >"$STANDIN/claims"
    run cleanup <<<$'y\n\n'
    [ "$status" -eq 0 ]
    calls 'delete deployments -l role=acceptor'
    no_calls 'delete (persistentvolumeclaims|namespace)'
    [[ $output == *'kept the volumes'* ]]
    : >"$STANDIN/calls"
    run cleanup </dev/null
    [ "$status" -eq 0 ]
    no_calls 'delete'
    [[ $output == *'nothing was removed'* ]]
}

@test "without questions: all of it, or all but the data; and Minikube only where that was said" {
    touch "$STANDIN/namespace" "$STANDIN/minikube"
    printf 'persistentvolumeclaim/acceptor1\n' >"$STANDIN/claims"
    run cleanup --yes --keep-data </dev/null
    [ "$status" -eq 0 ]
    no_calls 'delete (persistentvolumeclaims|namespace)|^minikube (stop|delete)'
    run cleanup --yes --minikube stop </dev/null
    [ "$status" -eq 0 ]
    in_order 'delete persistentvolumeclaims' 'delete namespace' '^minikube stop'
    no_calls '^minikube delete'
}

@test "cleanup with nothing there says so, and still asks about Minikube" {
    touch "$STANDIN/minikube"
    LANG=pt_BR.UTF-8 run cleanup <<<$'s\nn\n'
    [ "$status" -eq 0 ]
    [[ $output == *'não existe o namespace paxos'*'Parar o Minikube? [s/N]'* ]]
    calls '^minikube stop'
    no_calls 'delete'
}
