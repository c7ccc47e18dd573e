# shellcheck shell=bash disable=SC2154 # Bats sets `status` and `output`.
# Plays the pods for deploy-paxos-k8s.sh. kustomize and the paxosd that makes the plan are real.

# on_apply DOCUMENTS: each Deployment is ready at once, and each node gets the ConfigMap.
on_apply() {
    awk '/^kind: / { kind = $2 } kind == "Deployment" && /^  name: / { print $2, 1, 1 }' <<<"$1" \
        >>"$STANDIN/deployments"
    sort -u -o "$STANDIN/deployments" "$STANDIN/deployments"
    [[ $1 != *'kind: ConfigMap'* ]] ||
        sed '1,/^  cluster.yaml/d; s/^    //' k8s/base/01-configmap.yaml >"$STANDIN/running"
}

# report NAME: proposer1 leads. It has no link to a node whose Deployment has the text in `cutting`.
report() {
    local is_leader=false ids
    ! cat "$STANDIN/report.$1" 2>/dev/null || return 0
    [[ $1 != proposer1 || -e $STANDIN/no_leader ]] || is_leader=true
    ids=$({ grep -Lf "$STANDIN/cutting" "$STANDIN"/stored/Deployment.* || true; } |
        xargs -r sed -n '/name: NODE_ID/{n; s/[^0-9]//gp}' | xargs | tr ' ' ,)
    printf '{"is_leader":%s,"linked":[%s]}' "$is_leader" "$ids"
}

# answer VERB ARG...: what paxosd prints in a pod. The members are those of the file `members`.
answer() {
    case $* in
        *' /metrics')
            "$PAXOSD_BIN" diff "$STANDIN"/running{,} --lines |
                sed -n 's/^digest\t\(.*\)/paxosd_config_info{digest="\1"} 1/p'
            [[ ! -e $STANDIN/metrics.$2 ]] || cat "$STANDIN/metrics.$2"
            ;;
        *' /members '*) printf 'null\t[]\t%s\n' "$(<"$STANDIN/members")" ;;
        *' /view-logs?'*) report "$2" ;;
        why) printf 'what why says\n' ;;
    esac
}

play_pods() {
    KUSTOMIZE=$("$ROOT/tests/manifests/tools.sh")/kubectl-1.37
    export KUSTOMIZE
    export -f on_apply answer report
    with_stand_ins
    cd "$BATS_TEST_TMPDIR" || return
    ln -s "$ROOT"/*.sh "$ROOT/scripts" .
    cp -r "$ROOT"/{config,k8s} .
    touch "$STANDIN/unchanged"
    printf 'no such text\n' >"$STANDIN/cutting"
    acceptors 1 2 3
}

deploy() {
    : >"$STANDIN/calls"
    ./deploy-paxos-k8s.sh --timeout 1 "$@"
}

# acceptors NUMBER...: these vote.
acceptors() {
    printf '[%s]\t["learner1","learner2"]' "$(printf '"acceptor%s",' "$@")" >"$STANDIN/members"
}

# add_acceptor4 FILE
add_acceptor4() {
    sed -i '/name: acceptor3,/{p; s/acceptor3/acceptor4/g; s/id: 6/id: 11/; s/4003/4004/}' "$1"
}

# patch_pods PATH VALUE: the overlay for Minikube adds this to the containers of all nodes.
patch_pods() {
    printf '  - target: {kind: Deployment}\n    patch: |-\n      - {op: add, path: %s, value: %s}\n' \
        "/spec/template/spec/containers/0/$1" "$2" >>k8s/overlays/minikube/kustomization.yaml
}

make_secrets() {
    printf '%s\n' paxos-access {{proposer,acceptor}{1..3},{learner,client}{1,2}}-tls >>"$STANDIN/objects"
}

files() { find k8s config -type f -printf '%T@ ' -exec cksum {} \; | sort; }

# refused CODE TEXT OPTION...: the script says this, and changes neither the cluster nor a file.
refused() {
    local before
    before=$(files)
    run deploy "${@:3}"
    printf '%s\n' "$output"
    [[ $status -eq $1 && $output == *"$2"* && $(files) == "$before" ]] &&
        no_calls 'apply -f|delete|annotate|build|rollout'
}
