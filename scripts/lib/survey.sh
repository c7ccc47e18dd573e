# shellcheck shell=bash disable=SC2034,SC2154 # The scripts share variables across files.
# Asks for the state of all nodes with one `paxosd status -o lines`, and shows it.

declare -a nodes=() missing=()
declare -A role_of=() api_of=() monitor_of=() state_of=() reason_of=() slot_of=() trimmed_of=()
declare -A index_of=() in_flight_of=() well_of=() name_of=()

# survey: asks the cluster, and sets the variables above, `leader`, `quorum_need`, `quorum_have` and
# `missing`. Fails if no node can be asked.
survey() {
    local name
    local -a fields
    anywhere status -o lines || true
    nodes=()
    leader='' missing=()
    quorum_need=0 quorum_have=0
    while IFS=$'\t' read -ra fields; do
        case ${fields[0]:-} in
            leader) leader=${fields[1]} ;;
            quorum) quorum_need=${fields[1]} quorum_have=${fields[2]} ;;
            missing) missing+=("${fields[1]}") ;;
            node) add_node "${fields[@]:1}" ;;
        esac
    done <<<"$answer"
    for name in "${nodes[@]}"; do
        locate_node "$name" "${api_of[$name]}"
    done
    ((${#nodes[@]} > 0))
}

# add_node FIELD...: remembers the fields of a record `node`; docs/reference/cli.md lists them.
add_node() {
    local name=$1
    nodes+=("$name")
    name_of[$2]=$name
    role_of[$name]=$3
    api_of[$name]=${4#-}
    [[ $4 == - ]] || scheme=${4%%://*}
    monitor_of[$name]=${5#-}
    well_of[$name]=$6
    state_of[$name]=${7// /_}
    slot_of[$name]=$8
    trimmed_of[$name]=$9
    index_of[$name]=${10}
    in_flight_of[$name]=${11}
    reason_of[$name]=
    [[ ${12} == - ]] || reason_of[$name]=$(safe "${12}")
}

# of_role ROLE: the names of its nodes, a line each.
of_role() {
    local name
    for name in "${nodes[@]}"; do
        [[ ${role_of[$name]} != "$1" ]] || printf '%s\n' "$name"
    done
}

# well_of_role ROLE: the first of its nodes that is healthy, or nothing.
well_of_role() {
    local name
    for name in "${nodes[@]}"; do
        if [[ ${role_of[$name]} == "$1" && ${well_of[$name]} == true ]]; then
            printf '%s' "$name"
            return
        fi
    done
}

count_well() {
    local name count=0
    for name in "${nodes[@]}"; do
        [[ ${well_of[$name]} != true ]] || ((count += 1))
    done
    printf '%s' "$count"
}

can_choose() { [[ -n $leader ]] && ((quorum_have >= quorum_need)); }

# headline: the leader, how many acceptors vote, and how many nodes are healthy; in colour.
headline() {
    local colour=$green
    if [[ -n $leader ]]; then
        printf '%s' "$green$bold"
        text headline_leader "$leader"
    else
        printf '%s' "$red$bold"
        text headline_no_leader
    fi
    ((quorum_have >= quorum_need)) || colour=$red
    printf '%s; %s' "$plain" "$colour"
    text headline_votes "$quorum_have" "$((quorum_have + ${#missing[@]}))" "$quorum_need"
    printf '%s; ' "$plain"
    text headline_well "$(count_well)" "${#nodes[@]}"
}

# tone_of NODE: sets `tone` to the colour of its state.
tone_of() {
    tone=
    case ${state_of[$1]} in
        leader) tone=$green ;;
        electing) tone=$yellow ;;
        unhealthy | down | no_answer | other_cluster) tone=$red ;;
    esac
}

# numbers_of NODE: sets `first` and `second` to the two numbers that matter most for its role.
numbers_of() {
    first=${slot_of[$1]} second=
    case ${role_of[$1]} in
        acceptor) second=${trimmed_of[$1]} ;;
        learner) second=${index_of[$1]} ;;
        client) first=${in_flight_of[$1]} ;;
    esac
}

# health_table: a line for each node.
health_table() {
    local name fitted tone cell
    printf '%s' "$bold"
    for cell in name:11 role:10 state:12 slot:8 index:8; do
        fit "$(text "column_${cell%:*}")" "${cell#*:}"
        printf '%s' "$fitted"
    done
    printf '%s%s\n' "$(text column_monitor)" "$plain"
    for name in "${nodes[@]}"; do
        tone_of "$name"
        fit "$name" 11
        printf '%s' "$fitted"
        fit "$(text "role_${role_of[$name]}")" 10
        printf '%s' "$fitted"
        fit "$(text "state_${state_of[$name]}")" 12
        printf '%s%s%s' "$tone" "$fitted" "$plain"
        fit "${slot_of[$name]}" 8
        printf '%s' "$fitted"
        fit "${index_of[$name]}" 8
        printf '%s%s\n' "$fitted" "${monitor_of[$name]}"
        if [[ -n ${reason_of[$name]} ]]; then
            printf '%s' "$red"
            wrap "  ${reason_of[$name]}"
            printf '%s' "$plain"
        fi
    done
}

survey_urls() {
    local name
    while read -r name; do
        [[ -n ${api_of[$name]} ]] || continue
        printf '%s %s\n%s %s/health\n' "$name" "${api_of[$name]}" "$name" "${monitor_of[$name]}"
    done < <(of_role client; of_role learner; of_role proposer)
}

all_well() { (($(count_well) == ${#nodes[@]})); }

# why_unwell: each node that is not healthy, with its reason.
why_unwell() {
    local name
    for name in "${nodes[@]}"; do
        [[ ${well_of[$name]} == true ]] || say why_reason "$name" \
            "${reason_of[$name]:-$(text "state_${state_of[$name]}")}"
    done
}

# list_missing NODE...: each node with its state, and what to do about it.
list_missing() {
    local name
    for name in "$@"; do
        say why_missing "$name" "$(text "state_${state_of[$name]}")"
        if [[ -n ${reason_of[$name]} ]]; then
            wrap "    ${reason_of[$name]}"
        else
            advice "$name"
        fi
    done
}

# why_no_leader: says why there is no leader, and what is missing.
why_no_leader() {
    local name electing=0
    local -a proposers
    mapfile -t proposers < <(of_role proposer)
    [[ $target != k8s ]] || look_at_pods || true
    for name in "${proposers[@]}"; do
        [[ ${state_of[$name]} != electing ]] || ((electing += 1))
    done
    if ((quorum_have < quorum_need)); then
        say why_quorum "$quorum_have" "$((quorum_have + ${#missing[@]}))" "$quorum_need"
        list_missing "${missing[@]}"
    fi
    if [[ -z $(well_of_role proposer) ]]; then
        say why_proposers
        list_missing "${proposers[@]}"
    elif ((quorum_have >= quorum_need && electing > 0)); then
        say why_electing "$electing"
    elif ((quorum_have >= quorum_need)); then
        say why_waiting
    fi
}
