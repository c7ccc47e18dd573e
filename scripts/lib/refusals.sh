# shellcheck shell=bash disable=SC2034,SC2154 # The scripts share variables across files.
# Stops at an edit that would weaken or stop the cluster. Nothing has changed by then.

# count_role ROLE: how many nodes have it, and how many of them are left.
count_role() {
    local name
    count=0 left=0
    for name in "${nodes[@]}"; do
        [[ ${role_of[$name]} == "$1" ]] || continue
        ((count += 1))
        is_left_out "$name" || ((left += 1))
    done
}

# leave_out_lost: notes the nodes that --without names, and ends where the others could not do
# without them.
leave_out_lost() {
    local name role count left need
    for name in "${lost[@]}"; do
        [[ -n ${document_of[$name]-} ]] || is_there "$name" || usage_error no_such_node "$name"
        left_out["$name"]=yes
    done
    for name in "${lost[@]}"; do
        # The file may have replaced it already.
        role=${role_of[$name]-}
        [[ -n $role ]] || continue
        count_role "$role"
        need=$((count / 2 + 1))
        if [[ $role != acceptor && $role != machine ]]; then
            ((left > 0)) || usage_error no_role_left "${lost[*]}" "$(text "role_$role")"
        elif ((left < need)); then
            usage_error no_quorum_left "${lost[*]}" "$left" "$count" "$need"
        elif ((left == need)); then
            say no_room_left
        fi
    done
}

# check_setting "KEY: OLD -> NEW": stops at a host or a file that no pod would find.
check_setting() {
    local key=${1%%:*} new=${1##*-> }
    case $key in
        *.host)
            [[ $new =~ ^[^.]+(\.$namespace(\.svc(\.cluster\.local)?)?)?$ ]] ||
                fail 4 foreign_host "$new" "${new%%.*}"
            ;;
        *_file) [[ $new =~ ^(/.*|not set)?$ ]] || fail 4 file_not_in_pods "$key" "$new" ;;
    esac
}

warn_of_few_acceptors() {
    local name count=0
    for name in "${listed[@]}"; do [[ ${role_of[$name]-} != acceptor ]] || count=$((count + 1)); done
    ((count >= 3 || ${#removed[@]} == 0)) || warn few_acceptors
}

# check_volumes: a new node has an empty volume.
check_volumes() {
    local name reused=()
    look_at_volumes
    for name in "${nodes[@]}"; do
        if is_among "$name" "${added[@]}" && ! is_there "$name"; then
            if has_claim "$name" || is_abandoned "$name-data"; then
                fail 4 old_volume "$name" "$(deleting_command "$name")"
            fi
        elif is_abandoned "$name-data" && ! has_claim "$name"; then
            reused+=("$name")
        fi
    done
    ((${#reused[@]} == 0)) || fail 4 old_data_returns "${reused[*]}" "$(deleting_command "${reused[@]}")"
}

# check_secret NAME SECRET: the pods of a new cluster can wait for theirs.
check_secret() {
    has_pods && ! is_left_out "$1" && [[ -z $(of_kubernetes secret "$2" '{.metadata.name}') ]] ||
        return 0
    is_there "$1" || [[ $2 != "$1-tls" ]] || fail 4 no_certificate "$1" "$2"
    fail 4 no_secret "$1" "$2"
}

# serves NAME: the cluster works with it, and is meant to go on working.
serves() { [[ -n $leader && -z $at_once ]] && ! is_left_out "$1" && ! is_among "$1" "${unreached[@]}"; }

# check_protection: only an overlay on the command line may take any away.
check_protection() {
    [[ -z ${given[overlay]-} ]] || return 0
    ((${#weakened[@]} == 0)) || fail 4 would_weaken "$(joined "${weakened[@]}")" "$overlay"
    ((${#published[@]} == 0)) || fail 4 would_publish "$(joined "${published[@]}")" "$overlay"
}

check_pods() {
    local what name first second is_worse
    while IFS=$'\t' read -r what name first second is_worse; do
        case $what in
            secret) check_secret "$name" "$first" ;;
            splits) ! serves "$name" || fail 4 would_split "$name" ;;
            fixed_port) ! serves "$name" || fail 4 fixed_port "$name" ;;
            unreadable) [[ -n $at_once ]] || ! has_pods || fail 4 unreadable "$name" "$first" ;;
            wrong_port) fail 4 wrong_port "$name" "$overlay" ;;
            unlisted) fail 4 kept_unlisted "$name" "$(deleting_command)" ;;
            memory)
                warn little_pod "$name" "$first" "$second"
                [[ $is_worse == false ]] || fail 4 nothing_changed
                ;;
        esac
    done <<<"$effects"
}

check_edit() {
    local setting
    for setting in "${settings[@]}"; do check_setting "$setting"; done
    has_pods || return 0
    # The members would wait for a node that moves.
    if changes_nodes && ((${#moved[@]} > 0)); then fail 4 move_alone "${moved[*]}"; fi
    [[ -n $all_waits ]] || return 0
    if changes_nodes || [[ -n ${moved[*]} && -z $at_once ]]; then fail 4 settings_alone; fi
}

# check_tag: other sources must not replace a version in a registry unasked.
check_tag() {
    if recalls_image && [[ -z ${given[tag]-} && $tag != latest ]] && ! runs_these_sources; then
        fail 4 name_a_tag "$reference"
    fi
}
