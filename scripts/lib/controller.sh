# shellcheck shell=bash disable=SC2034,SC2154 # The scripts share variables across files.
# Reads the report that the Kubernetes controller keeps in the ConfigMap paxos-controller, and shows
# it. All fields of the report are untrusted text.

# The controller rewrites its heartbeat at least once a minute.
heartbeat_age_max_s=180
# Letters that are shown of the state, and of the reason.
state_letters_max=40
reason_letters_max=1000

# The state is empty if there is no report.
controller_state='' controller_reason='' is_controller_stale=''
# Set if the report is about an earlier version of the ConfigMap.
is_controller_behind=''
# The volume claims that are being deleted, unless the report names them.
unreported_claims=''

# look_at_controller: sets the variables above. A report that cannot be read counts as none,
# because a cluster needs no controller, and a user needs no permission to read ConfigMaps.
look_at_controller() {
    local report heartbeat version now
    local fields='{.data.heartbeat} {.data.version}|{.data.state}|{.data.reason}'
    controller_state='' controller_reason='' is_controller_stale=''
    is_controller_behind='' unreported_claims=''
    [[ $target == k8s ]] || return 0
    unreported_claims=$(deleted_claims 2>/dev/null) || true
    report=$(kubectl get configmap paxos-controller -n "$namespace" --request-timeout=5s \
        -o "jsonpath=$fields" 2>/dev/null) || return 0
    [[ $report == *'|'*'|'* ]] || return 0
    read -r heartbeat version <<<"${report%%|*}"
    report=${report#*|}
    controller_state=${report%%|*}
    controller_reason=${report#*|}
    [[ $controller_reason != *'are being deleted'* ]] || unreported_claims=''
    if [[ -n $version && $version != "$(of_kubernetes configmap paxos-config '{.metadata.resourceVersion}')" ]]; then
        is_controller_behind=yes
    fi
    printf -v now '%(%s)T' -1
    # Only digits may reach the arithmetic, which would evaluate any other text.
    if [[ ! $heartbeat =~ ^[1-9][0-9]{0,11}$ ]] || ((now - heartbeat > heartbeat_age_max_s)); then
        is_controller_stale=yes
    fi
}

# controller_tone: prints the colour of the report.
controller_tone() {
    case $controller_state,$is_controller_stale$is_controller_behind$unreported_claims in
        applied,) ;;
        rejected,*) printf '%s' "$red" ;;
        *) printf '%s' "$yellow" ;;
    esac
}

# controller_lines: prints the report without colours; nothing if there is no report.
controller_lines() {
    local state line reason=${controller_reason:0:reason_letters_max}
    [[ -z $unreported_claims ]] || printf '  %s\n' "$(text claims_deleted "$(safe "$unreported_claims")")"
    if [[ -n $is_controller_behind && -z $is_controller_stale ]]; then
        printf '%s\n' "$(text controller_behind)"
        return
    fi
    case $controller_state in
        '') return 0 ;;
        applied) state=$(text controller_applied) ;;
        'in progress') state=$(text controller_in_progress) ;;
        waiting) state=$(text controller_waiting) ;;
        rejected) state=$(text controller_rejected) ;;
        *) state=$(safe "${controller_state:0:state_letters_max}") ;;
    esac
    printf '%s\n' "$(text controller_title "$state")"
    if [[ $controller_state != applied ]]; then
        [[ $reason == "$controller_reason" ]] || reason+=…
        while IFS= read -r line; do
            [[ -z $line ]] || printf '  %s\n' "$(safe "$line")"
        done <<<"$reason"
    fi
    if [[ -n $is_controller_stale ]]; then
        printf '  %s\n' "$(text controller_stale)" \
            "$(text controller_more "kubectl describe pod paxos-controller-0 -n $namespace")"
    elif [[ $controller_state != applied ]]; then
        printf '  %s\n' \
            "$(text controller_more "kubectl describe configmap paxos-controller -n $namespace")"
    fi
}

# show_controller: reads the report and prints it, followed by an empty line.
show_controller() {
    look_at_controller
    [[ -n $controller_state$unreported_claims ]] || return 0
    controller_tone
    wrap "$(controller_lines)"
    printf '%s\n' "$plain"
}

# unreported_mistakes LINES: prints those of the nodes' mistakes that the report does not show. A
# current rejection is about the same file, and stands for all of them although its words may differ.
unreported_mistakes() {
    local line shown=${controller_reason:0:reason_letters_max}
    [[ $controller_state != rejected || -n $is_controller_stale ]] || return 0
    [[ $controller_state != applied ]] || shown=
    while IFS= read -r line; do
        # A node that the controller is removing misses its line.
        [[ -z $controller_state || $line != *'the file lists no node'* ]] || continue
        # The nodes and the controller have different paths for the file.
        [[ $shown == *"${line#*:[0-9]*: }"* ]] || printf '%s\n' "$line"
    done <<<"$1"
}
