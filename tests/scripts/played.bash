# shellcheck shell=bash disable=SC2154 # Bats sets `status` and `output`.
# Plays the pods for deploy-paxos-k8s.sh. kustomize and the paxosd that makes the plan are real.

# on_apply DOCUMENTS: each node gets the ConfigMap at once.
on_apply() {
    [[ $1 == *$'\nkind: ConfigMap\n'* ]] || return 0
    sed '1,/^  cluster.yaml/d; s/^    //' k8s/base/01-configmap.yaml >"$STANDIN/running"
    { "$PAXOSD_BIN" diff "$STANDIN"/running{,} --lines || true; } |
        sed -n 's/^digest\t\(.*\)/paxosd_config_info{digest="\1"} 1/p' >"$STANDIN/metrics"
}

# metrics NAME: those of all nodes, and those of this node.
metrics() {
    printf '%s\n' "$(<"$STANDIN/metrics")"
    [[ ! -e $STANDIN/metrics.$1 ]] || cat "$STANDIN/metrics.$1"
}

# report NAME: proposer1 leads. It has no link to a node whose Deployment has the text in `cutting`.
report() {
    local is_leader=false ids text digest
    if [[ -e $STANDIN/report.$1 ]]; then
        cat "$STANDIN/report.$1"
        return
    fi
    [[ $1 != proposer1 || -e $STANDIN/no_leader ]] || is_leader=true
    ids=$(awk 'NR == 1 { cutting = $0; next }
        index($0, cutting) { is_cut[FILENAME] = 1 }
        /name: NODE_ID/ { getline; gsub(/[^0-9]/, ""); id[FILENAME] = $0 }
        END { for (file in id) if (!is_cut[file]) printf "%s,", id[file] }' \
        "$STANDIN/cutting" "$STANDIN"/stored/Deployment.*)
    text=$(metrics "$1")
    digest=${text#*\"} text=${text//\"/\\\"}
    printf '{"is_leader":%s,"linked":[%s],"accepted_file":"%s","metrics":"%s"}' \
        "$is_leader" "${ids%,}" "${digest%%\"*}" "${text//$'\n'/\\n}"
}

# answer VERB ARG...: what paxosd prints in a pod. The members are those of the file `members`.
answer() {
    case $* in
        *' /members') cat "$STANDIN/members" ;;
        *' /view-logs?'*) report "$2" ;;
        why) printf 'what why says\n' ;;
    esac
}

play_pods() {
    KUSTOMIZE=$("$ROOT/tests/manifests/tools.sh")/kubectl-1.37
    export KUSTOMIZE
    export -f on_apply answer metrics report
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
    local names
    printf -v names '"acceptor%s",' "$@"
    printf '{"epoch":1,"acceptors":[%s],"learners":["learner1","learner2"],"unused_acceptors":[]}' \
        "${names%,}" >"$STANDIN/members"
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
        no_calls 'apply -f|delete|annotate|build|rollout|^kubectl (create|replace|patch)'
}
