# shellcheck shell=bash disable=SC2034,SC2154 # The scripts share variables across files.
# Finds out what the manifests change in the running cluster, and shows it. Nothing changes here.

# The nodes of the file, and those that the edit adds, removes or gives another address.
declare -a listed=() added=() removed=() moved=() settings=()
# The digest of the new file. It stays empty for a new cluster.
digest=
# Set if the running ConfigMap has a mistake, so that the nodes run with an earlier file.
is_broken=
# Set if the nodes can use no part of the edit before they restart.
all_waits=
# The records of crates/cli/src/commands/setup/diff/rollout.rs, the protections that end and begin, and the
# new ways in.
effects=
declare -a weakened=() demanded=() published=()
# Of each node, the fields of its pod that change, and the settings that need its restart.
declare -A fields_of=() keys_of=()

# has_pods: a node of the manifests has a Deployment already.
has_pods() {
    local name
    for name in "${nodes[@]}"; do ! is_there "$name" || return 0; done
    return 1
}

# file_state NODE: prints `refused`, `restart` if settings wait for one, or the digest of its file.
file_state() {
    at "$1" get "$1" /metrics </dev/null 2>/dev/null | awk -F '[ "]' '
        $1 == "paxosd_config_refused" { refused = $2 }
        $1 == "paxosd_config_pending_restart" { waiting = $2 }
        $1 == "paxosd_config_info{digest=" { digest = $2 }
        END { print (refused > 0 ? "refused" : waiting > 0 ? "restart" : digest) }' || true
}

# accepts_its_file: a node runs with the present ConfigMap.
accepts_its_file() {
    local name
    for name in "${nodes[@]}"; do
        if is_there "$name" && [[ ! $(file_state "$name") =~ ^(refused)?$ ]]; then return; fi
    done
    return 1
}

# compare_files: sets the variables above from the two configurations.
compare_files() {
    local records act name keys code=0
    records=$(program diff running.yaml cluster.yaml --lines 2>"$errors") || code=$?
    if ((code != 0)) && { ((code != 4)) || { has_pods && ! accepts_its_file; }; }; then
        is_broken=yes code=0
        packed_note_of paxosd-file >"$work/deployed.yaml" || cp "$work"/{cluster,deployed}.yaml
        records=$(program diff deployed.yaml cluster.yaml --lines 2>"$errors") || code=$?
    fi
    if ((code != 0)); then
        wrap "$(<"$errors")" >&2
        has_pods || warn kept_differ "$(deleting_command)"
        fail "$code" nothing_changed
    fi
    while IFS=$'\t' read -r act name keys; do
        case $act in
            digest) digest=$name ;;
            conflict) all_waits=yes ;;
            set) settings+=("$name") ;;
            waits) keys_of[$name]=$keys ;;
            remove) removed+=("$name") ;;
            add) added+=("$name") ;;&
            move) moved+=("$name") ;;&
            add | move | restart | keep) listed+=("$name") ;;
        esac
    done <<<"$records"
}

# find_removed: adds what an interrupted run has left to `removed`. Stops at a node that this script
# has not deployed.
find_removed() {
    local name own foreign=()
    read -ra own <<<"$(note_of paxosd-nodes)"
    for name in "${deployments[@]}"; do
        ! is_among "$name" "${listed[@]}" "${removed[@]}" || continue
        if is_among "$name" "${own[@]}" || { [[ -n $is_broken ]] &&
            grep -qE "^[^#]*host: *[\"']?$name([^a-z0-9-]|\$)" "$work/running.yaml"; }; then
            removed+=("$name")
        fi
    done
    for name in "${removed[@]}"; do
        [[ -z ${document_of[$name]-} ]] || fail 4 still_in_overlay "$name" "$overlay"
        left_out["$name"]=yes
        # Earlier releases marked only the Deployments.
        is_among "$name" "${own[@]}" "${confirmed[@]}" ||
            [[ ${#own[@]} == 0 && -n ${image_of[$name]-} ]] || foreign+=("$name")
    done
    ((${#foreign[@]} == 0)) || fail 4 added_by_hand "${foreign[*]}" "${foreign[*]/#/--remove }"
}

changes_nodes() { ((${#added[@]} + ${#removed[@]} > 0)); }

# preview: the Deployments as Kubernetes would store them, with its defaults and with edits by hand.
preview() {
    local name documents=
    for name in "${nodes[@]}"; do
        if is_there "$name" && ! is_left_out "$name"; then documents+=${document_of[$name]}$'---\n'; fi
    done
    [[ -z $documents ]] || kubectl apply --dry-run=server -o json -f - <<<"$documents"
}

# compare_objects: sets the variables above from the manifests and the objects in Kubernetes.
compare_objects() {
    local what name first id role its_scheme
    kubectl get deployments,configmaps,services,ingresses,persistentvolumeclaims -n "$namespace" \
        --request-timeout=30s -o json >"$work/running.json" 2>"$errors" ||
        fail 3 kubernetes_silent "$(last_error)"
    { manifests && printf -- '---\n' && preview; } >"$work/wanted.yaml" 2>"$errors" ||
        fail 4 kubernetes_refuses "$(last_error)"
    effects=$(program diff --objects running.json wanted.yaml) || fail "$?" nothing_changed
    if ! has_pods && { printf '\n---\n' && packed_note_of paxosd-pods; } >>"$work/running.json"; then
        effects+=$'\n'$(program diff --objects running.json wanted.yaml | sed -n '/^weakens/p')
    fi
    while IFS=$'\t' read -r what name first id role its_scheme; do
        case $what in
            node)
                id_of["$name"]=$id
                [[ $role != proposer ]] || proposer_of["$name"]=$first
                [[ $role != acceptor ]] || acceptor_of["$name"]=$first
                [[ -z ${document_of[$name]-} ]] || scheme=$its_scheme
                ;;
            restart) fields_of[$name]=$first ;;
            weakens) is_left_out "$name" || is_among "$first" "${weakened[@]}" || weakened+=("$first") ;;
            demands) is_among "$first" "${demanded[@]}" || demanded+=("$first") ;;
            publishes) published+=("$name") ;;
        esac
    done <<<"$effects"
}

# is_an_edit: nodes or their kept volumes have an earlier file.
is_an_edit() {
    [[ -s $work/running.yaml && -n $configuration ]] && ! is_among machine "${role_of[@]}" &&
        { ! none_wanted || [[ -n $(claims_of -l role) ]]; }
}

# make_plan: stops if the change would do harm.
make_plan() {
    local name
    kubectl get configmap paxos-config -n "$namespace" --ignore-not-found --request-timeout=10s \
        -o 'jsonpath={.data.cluster\.yaml}' >"$work/running.yaml" 2>"$errors" ||
        fail 3 kubernetes_silent "$(last_error)"
    printf '%s' "$configuration" >"$work/cluster.yaml"
    compare_objects
    check_protection
    if is_an_edit; then
        compare_files
        find_removed
        check_edit
    else
        for name in "${nodes[@]}"; do
            [[ -z $configuration || ${role_of[$name]} =~ ^(machine)?$ ]] || listed+=("$name")
        done
    fi
    look_for_leader
    check_volumes
    check_pods
    check_tag
    runs_these_sources || find_image || image_id=unbuilt
}

# reasons_of NAME: why its pod restarts, if it does.
reasons_of() {
    local reasons=()
    ! has_other_image "$1" || reasons+=("$(text reason_image)")
    [[ ${fields_of[$1]-} == '' || (${fields_of[$1]} == image && ${#reasons[@]} == 1) ]] ||
        reasons+=("$(text reason_pod "${fields_of[$1]}")")
    [[ -z ${keys_of[$1]-} ]] || reasons+=("$(text reason_settings "${keys_of[$1]}")")
    ! is_stuck "$1" || reasons+=("$(text reason_stuck)")
    if [[ -z ${reasons[*]} && -n $digest && $(file_state "$1") == restart ]]; then
        reasons+=("$(text reason_earlier)")
    fi
    ((${#reasons[@]} == 0)) || printf '    %s\n' "${reasons[@]}"
}

# show_restarts NAME...: nodes with the same reasons share a line.
show_restarts() {
    local name reasons groups=()
    local -A names_of=()
    for name in "$@"; do
        reasons=$(reasons_of "$name")
        [[ -n $reasons ]] || continue
        [[ -n ${names_of[$reasons]-} ]] || groups+=("$reasons")
        names_of[$reasons]+=" $name"
    done
    for reasons in "${groups[@]}"; do
        say plan_restart "${names_of[$reasons]# }"
        wrap "$reasons"
    done
    if ((${#groups[@]} == 0)); then
        say plan_no_restart
    elif [[ -n $at_once ]]; then
        say plan_at_once
    elif [[ -z $leader ]]; then
        say plan_no_leader
    fi
}

show_plan() {
    local name new=() running=() away=()
    for name in "${nodes[@]}"; do
        if is_left_out "$name"; then
            continue
        elif is_there "$name" && ! is_scaled_down "$name"; then
            running+=("$name")
            is_ready "$name" && ! is_among "$name" "${unreached[@]}" || away+=("$name")
        elif ! is_among "$name" "${added[@]}"; then
            new+=("$name")
        fi
    done
    [[ -z $is_broken ]] || say plan_broken
    ((${#weakened[@]} == 0)) || say plan_weaken "$(joined "${weakened[@]}")"
    ((${#demanded[@]} == 0)) || say plan_demand "$(joined "${demanded[@]}")"
    ((${#published[@]} == 0)) || say plan_publish "$(joined "${published[@]}")"
    for name in "${settings[@]}"; do say plan_set "$name"; done
    changes_nodes || [[ -z $digest || -n $is_broken${settings[*]} ]] || say plan_same
    ((${#new[@]} == 0)) || say plan_new "${new[*]}"
    ((${#added[@]} == 0)) || say plan_add "${added[*]}"
    ((${#running[@]} == 0)) || show_restarts "${running[@]}"
    ((${#removed[@]} == 0)) || say plan_remove "${removed[*]}"
    ((${#away[@]} == 0)) || say plan_away "${away[*]}"
    warn_of_few_acceptors
}
