# shellcheck shell=bash disable=SC2034,SC2154 # The scripts share variables across files.
# Carries out the edit that plan.sh has found. Each step asks the nodes how far they are, so a run
# that was interrupted can be repeated.

# The nodes that wait for a restart.
declare -a outdated=()
# The nodes that run with all of the new file.
declare -A has_file=()

# note_nodes NAME...: these come from the file, so a later run may remove them.
note_nodes() { note paxosd-nodes "$*"; }

# note_file: a later run compares with this file, if the ConfigMap has got a mistake by then.
note_file() { note_packed paxosd-file <"$work/cluster.yaml"; }

# hurry_pods: a kubelet updates a mounted ConfigMap once a minute, or at once if the pod changes.
hurry_pods() {
    [[ -z $digest ]] || kubectl annotate -n "$namespace" pods -l role "paxosd-config=$digest" \
        --overwrite >/dev/null 2>&1 || true
}

show_why() {
    local name said=
    for name in $leader "${listed[@]}"; do
        said=$(at "$name" why </dev/null 2>"$errors") || true
        [[ -z $said ]] || break
    done
    wrap "$(grep -v '^command terminated' "$errors" || true)"$'\n'"$said" >&2
}

# give_up_edit KEY ARG...: shows what the cluster says, and fails.
give_up_edit() {
    show_why
    fail 1 "$@"
}

# wait_for_file: until each node has the new file. Sets `outdated`.
wait_for_file() {
    local name state until=$((SECONDS + timeout_s))
    outdated=()
    for name in "${listed[@]}"; do
        [[ -n ${document_of[$name]-} && -z ${has_file[$name]-} ]] || continue
        ! is_left_out "$name" || continue
        until state=$(file_state "$name") && [[ $state == "$digest" || $state == restart ]]; do
            ((SECONDS < until)) || give_up_edit file_not_taken "$name"
            sleep 1
        done
        if [[ $state == restart ]]; then outdated+=("$name"); else has_file[$name]=yes; fi
    done
}

# settled_members: prints the members, if the leader says that no edit waits.
settled_members() {
    local name edit unused names
    for name in "${listed[@]}"; do
        if [[ ${role_of[$name]-} != proposer ]] || is_left_out "$name"; then continue; fi
        IFS=$'\t' read -r edit unused names < <(at "$name" get "$name" /members --pick '' \
            --fields file,unused_acceptors,acceptors,learners </dev/null 2>/dev/null) || continue
        # Only the leader knows the unused acceptors, and only after the change.
        [[ $edit != null || $unused == null ]] || printf '%s\n' "${names//[][\",]/ }"
    done
}

# has_members: the listed acceptors and the added learners are members, and the removed ones are not.
has_members() {
    local name members
    read -ra members < <(settled_members) || return 1
    for name in "${listed[@]}"; do
        if is_among "$name" "${members[@]}" || is_left_out "$name"; then continue; fi
        [[ ${role_of[$name]-} != acceptor ]] || return 1
        [[ ${role_of[$name]-} != learner ]] || ! is_among "$name" "${added[@]}" || return 1
    done
    for name in "${removed[@]}"; do
        # A member whose name the leader has forgotten appears with its id.
        if is_among "$name" "${members[@]}" || [[ ${members[*]} == *' '[0-9]* ]]; then return 1; fi
    done
}

# wait_for_members: the proposers compare their files once a second, so one look is not enough.
wait_for_members() {
    local until=$((SECONDS + timeout_s))
    heading step_members "$timeout_s"
    wait_for_file
    until has_members && { ! changes_nodes || { sleep 3 && has_members; }; }; do
        ((SECONDS < until)) || give_up_edit members_wait
        sleep 1
    done
    say file_in_force
}

restart_outdated() {
    local name
    wait_for_file
    ((${#outdated[@]} > 0)) || return 0
    if [[ -n $leader ]] && changes_nodes; then wait_for_members; fi
    heading step_restart
    if [[ -z $at_once ]]; then
        in_turn restart "${outdated[@]}"
    else
        for name in "${outdated[@]}"; do restart "$name"; done
        wait_for_all
    fi
}

# stop_removed: their volumes stay.
stop_removed() {
    local name
    ((${#removed[@]} > 0)) || return 0
    heading step_remove
    for name in "${removed[@]}"; do
        # The Deployment goes last: it tells the next run that something is left.
        kubectl delete -n "$namespace" "service/$name" "deployment/$name" --ignore-not-found
    done
}

# name_old_volumes: prints the command that deletes those of the removed nodes.
name_old_volumes() {
    local name names=()
    for name in "${removed[@]}"; do ! has_claim "$name" || names+=("$name"); done
    ((${#names[@]} > 0)) || return 0
    say volumes_stay
    printf '  %s\n' "$(deleting_command "${names[@]}")"
}
