# shellcheck shell=bash disable=SC2034,SC2154 # The scripts share variables across files.
# Shows whether the pods of each node are ready, and why not.

# For each Deployment: its name, and how many pods are wanted and ready. The other fields tell
# whether these pods are of its newest version: its generation, the generation that Kubernetes has
# acted on, the pods of that version, and all pods.
deployment_fields='{range .items[*]}{.metadata.name}|{.spec.replicas}|{.status.readyReplicas}'
deployment_fields+='|{.metadata.generation}|{.status.observedGeneration}'
deployment_fields+='|{.status.updatedReplicas}|{.status.replicas}{"\n"}{end}'
# For each pod: its node, its own name, and what it waits for. If a node has several pods, the
# newest comes last and counts.
pod_fields='{range .items[*]}{.metadata.labels.app}|{.metadata.name}|{.status.phase}'
pod_fields+='|{.status.containerStatuses[0].state.waiting.reason}'
pod_fields+='|{.status.conditions[?(@.type=="PodScheduled")].reason}{"\n"}{end}'

declare -a deployments=()
declare -A wanted_of=() ready_of=() pod_of=() waits_of=() why_of=()

# look_at_pods: sets the variables above, except the last one. Fails if kubectl does.
look_at_pods() {
    local listing name want ready generation seen new all pod phase waiting scheduling
    listing=$(kubectl get deployments -n "$namespace" --request-timeout=10s \
        -o "jsonpath=$deployment_fields" 2>"$errors") || return 1
    deployments=()
    wanted_of=() ready_of=() pod_of=() waits_of=()
    while IFS='|' read -r name want ready generation seen new all; do
        [[ -n $name ]] || continue
        deployments+=("$name")
        wanted_of[$name]=${want:-1}
        # Pods of the previous version do not count.
        ((${seen:-0} >= ${generation:-0} && ${all:-0} <= ${new:-0})) || ready=0
        ready_of[$name]=${ready:-0}
    done <<<"$listing"
    listing=$(kubectl get pods -n "$namespace" --request-timeout=10s \
        --sort-by=.metadata.creationTimestamp -o "jsonpath=$pod_fields" 2>"$errors") || return 1
    while IFS='|' read -r name pod phase waiting scheduling; do
        [[ -n $name ]] || continue
        pod_of[$name]=$pod
        waits_of[$name]=${waiting:-${scheduling:-$phase}}
    done <<<"$listing"
}

# is_there NAME: whether the Deployment was there before.
is_there() { [[ -n ${wanted_of[$1]-} ]]; }

is_ready() { ((wanted_of[$1] > 0 && ready_of[$1] >= wanted_of[$1])); }

# is_scaled_down NAME: the node was stopped on purpose.
is_scaled_down() { [[ ${wanted_of[$1]:-} == 0 ]]; }

# is_settled NAME: there is nothing to wait for.
is_settled() { is_ready "$1" || is_scaled_down "$1"; }

# all_settled NAME...: none of them is waited for, and there is at least one.
all_settled() {
    local name
    (($# > 0)) || return 1
    for name in "$@"; do
        is_settled "$name" || return 1
    done
}

# none_wanted: every node was stopped on purpose.
none_wanted() {
    local name
    for name in "${deployments[@]}"; do
        is_scaled_down "$name" || return 1
    done
}

# of_nodes JSONPATH: a line for the Deployment of each node.
of_nodes() {
    kubectl get deployments -n "$namespace" -l role --request-timeout=10s \
        -o "jsonpath={range .items[*]}$1{\"\\n\"}{end}" 2>/dev/null || true
}

# note NAME TEXT: for later runs, at the ConfigMap.
note() { kubectl annotate -n "$namespace" configmap/paxos-config "$1=$2" --overwrite >/dev/null; }

note_of() { of_kubernetes configmap paxos-config "{.metadata.annotations.$1}"; }

# note_packed NAME: the same for standard input.
note_packed() { note "$1" "$(gzip | base64 | tr -d '\n')"; }

# packed_note_of NAME: fails if there is none.
packed_note_of() { note_of "$1" | base64 -d | gzip -d 2>/dev/null; }

# warning_of KIND NAME: the last warning of Kubernetes about that object.
warning_of() {
    kubectl get events -n "$namespace" --request-timeout=5s --sort-by=.lastTimestamp \
        --field-selector "type=Warning,involvedObject.kind=$1,involvedObject.name=$2" \
        -o 'jsonpath={range .items[*]}{.message}{"\n"}{end}' 2>/dev/null | last_line
}

# last_line: the last line of standard input that is not empty.
last_line() {
    local line last=
    while IFS= read -r line || [[ -n $line ]]; do
        [[ -z ${line// /} ]] || last=$line
    done
    printf '%s' "$last"
}

scheduler_says='{.status.conditions[?(@.type=="PodScheduled")].message}'
deployment_says='{.status.conditions[?(@.type=="ReplicaFailure")].message}'
last_end='{.status.containerStatuses[0].lastState.terminated'

# find_why NAME: sets why_of[NAME] to the reason why the node is not ready, in words.
find_why() {
    local pod=${pod_of[$1]:-} why=
    case ${waits_of[$1]:-} in
        # There is no pod: a rule of the namespace or a quota does not allow it.
        '') why=$(of_kubernetes deployment "$1" "$deployment_says") ;;
        Running | CrashLoopBackOff | Error)
            # A running node says why it is not ready. If its container failed, Kubernetes has the
            # end of the log, because the manifests ask for it.
            if [[ ${waits_of[$1]} == Running ]]; then
                at "$1" health </dev/null >/dev/null 2>"$errors" ||
                    why=$(sed -n 's/^paxosd: //p' "$errors" | last_line)
            fi
            [[ -n $why ]] || why=$(of_kubernetes pod "$pod" "$last_end.message}" | last_line)
            [[ -n $why ]] || why=$(of_kubernetes pod "$pod" "$last_end.reason}")
            ;;
        *)
            why=$(of_kubernetes pod "$pod" "$scheduler_says" | last_line)
            # The scheduler only says that a volume is missing; the claim says why.
            if [[ $why == *[Vv]olume* ]]; then
                why=$(warning_of PersistentVolumeClaim "$1-data" | grep . || printf '%s' "$why")
            fi
            [[ -n $why ]] || why=$(warning_of Pod "$pod")
            ;;
    esac
    why_of[$1]=$(safe "$why")
}

# state_of_pod NAME: its state in a word or two.
state_of_pod() {
    if is_ready "$1"; then
        text pod_ready
    elif is_scaled_down "$1"; then
        text pod_scaled_down
    elif [[ -z ${waits_of[$1]:-} ]]; then
        text pod_none
    else
        printf '%s' "${waits_of[$1]}"
    fi
}

# checklist NAME...: a line for each node. No line is longer than `screen`, so that the list can be
# redrawn in place.
checklist() {
    local name mark tone fitted line
    for name in "$@"; do
        mark=… tone=$yellow
        if is_scaled_down "$name"; then
            mark=-
        elif is_ready "$name"; then
            mark=✓ tone=$green
        fi
        fit "$name" 12
        line="$fitted $(state_of_pod "$name")"
        is_settled "$name" || line+=${why_of[$name]:+: ${why_of[$name]}}
        if ((${#line} > screen - 4)); then
            fit "$line" "$((screen - 4))"
            line=$fitted
        fi
        printf '  %s%s%s %s\n' "$tone" "$mark" "$plain" "$line"
    done
}

# wait_for_pods SECONDS [NAME...]: waits until all nodes are ready, or only the named ones. On a
# terminal the checklist changes in place; elsewhere it is printed when it changes. `kubectl rollout
# status` would give up after the progressDeadlineSeconds of the Deployment, and name no reason.
wait_for_pods() {
    local until=$((SECONDS + $1)) ask_at=$((SECONDS + 5)) name list before='' lines=0 screen
    local -a names
    shift
    while true; do
        find_width
        if look_at_pods; then
            names=("$@")
            (($# > 0)) || names=("${deployments[@]}")
            if ((SECONDS >= ask_at)); then
                for name in "${names[@]}"; do
                    is_settled "$name" || find_why "$name"
                done
                ask_at=$((SECONDS + 10))
            fi
            list=$(checklist "${names[@]}")
        else
            names=()
            list="  $(last_error)"
        fi
        if [[ $list != "$before" ]]; then
            [[ ! -t 1 ]] || ((lines == 0)) || printf '\e[%sA\e[J' "$lines"
            printf '%s\n' "$list"
            lines=$(wc -l <<<"$list")
            before=$list
        fi
        ! all_settled "${names[@]}" || return 0
        ((SECONDS < until)) || return 1
        sleep 1
    done
}

# pod_advice NAME: why a node is missing on Kubernetes, and the command that helps.
pod_advice() {
    if is_scaled_down "$1"; then
        say hint_start "kubectl scale deployment $1 -n $namespace --replicas=1"
        return
    fi
    find_why "$1"
    [[ -z ${why_of[$1]} ]] || wrap "    ${why_of[$1]}"
    case ${waits_of[$1]:-} in
        CrashLoopBackOff | Error) say hint_more "kubectl logs -n $namespace deploy/$1 --previous" ;;
        Running) say hint_more "kubectl logs -n $namespace deploy/$1" ;;
        '') say hint_more "kubectl describe deployment $1 -n $namespace" ;;
        *) say hint_more "kubectl describe pod -l app=$1 -n $namespace" ;;
    esac
}

# pods_trouble [NAME...]: the nodes that are not ready, among all or among the named ones, with the
# reasons and the commands that tell more.
pods_trouble() {
    local name
    (($# > 0)) || set -- "${deployments[@]}"
    warn pods_not_ready
    for name in "$@"; do
        is_settled "$name" || {
            say why_reason "$name" "$(state_of_pod "$name")"
            pod_advice "$name"
        } >&2
    done
    say pods_events "$namespace" >&2
}
