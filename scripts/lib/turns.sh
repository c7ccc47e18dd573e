# shellcheck shell=bash disable=SC2034,SC2154 # The scripts share variables across files.
# Restarts nodes in turn. A pod may be ready although nobody reaches it, so the leader decides: a
# node that it reaches may stop only while it reaches all others too.

# Of each Deployment, the id of a node in it, and the names of its proposer and its acceptor.
declare -A id_of=() proposer_of=() acceptor_of=()
# The Deployment of the last leader. It stays empty while this run has seen none: then nothing
# works, and the restarts may be the repair.
leader=
# The nodes that the leader did not reach at the last look.
declare -a unreached=()
# How long an election or a new link may take before a look counts.
settle_s=8

# report_of NAME [NODE]: the short state of a node in this Deployment.
report_of() { at "$1" get "${2:-$1}" '/view-logs?brief=true&limit=0' </dev/null 2>/dev/null; }

# has_link REPORT NAME: older releases do not list their links.
has_link() {
    [[ ! $1 =~ \"linked\":\[([0-9,]*)\] || ,${BASH_REMATCH[1]}, == *",${id_of[$2]},"* ]]
}

# ask_leader: sets `leader` and `unreached`. Fails if nobody leads.
ask_leader() {
    local name report='' missing=''
    unreached=()
    for name in $leader "${!proposer_of[@]}"; do
        report=$(report_of "$name" "${proposer_of[$name]}") || report=
        [[ $report != *'"is_leader":true'* ]] || break
    done
    [[ $report == *'"is_leader":true'* ]] || return 1
    leader=$name
    [[ ! $report =~ \"missing_acceptors\":\[([^]]*)\] ]] || missing=${BASH_REMATCH[1]}
    for name in "${nodes[@]}"; do
        if [[ -z ${id_of[$name]-} ]] || ! is_there "$name" || is_left_out "$name"; then continue; fi
        if [[ $missing == *"\"${acceptor_of[$name]-}\""* ]] || ! is_ready "$name" ||
            { [[ $name != "$leader" ]] && ! has_link "$report" "$name"; }; then
            unreached+=("$name")
        fi
    done
}

reaches_all() { look_at_pods && ask_leader && ((${#unreached[@]} == 0)); }

# is_back NAME: the leader reaches it. It also has the links that the next leader would need.
is_back() {
    local name report
    ask_leader && ! is_among "$1" "${unreached[@]}" || return 1
    [[ $1 != "$leader" && -n ${id_of[$1]-} ]] || return 0
    report=$(report_of "$1" "${proposer_of[$1]-}") || return 1
    for name in "${!id_of[@]}"; do
        [[ $name != "$1" && -n ${proposer_of[$1]-}${proposer_of[$name]-} ]] || continue
        is_left_out "$name" || is_among "$name" "${unreached[@]}" || has_link "$report" "$name" ||
            return 1
    done
}

# within SECONDS COMMAND...: it succeeds in this time, and in that of --timeout.
within() {
    local until=$((SECONDS + ($1 < timeout_s ? $1 : timeout_s)))
    until "${@:2}"; do
        ((SECONDS < until)) || return 1
        sleep 0.5
    done
}

# look_for_leader: before anything changes.
look_for_leader() {
    local name
    for name in "${!proposer_of[@]}"; do
        if is_there "$name" && is_ready "$name"; then
            within "$settle_s" ask_leader || true
            return
        fi
    done
}

# stop_turns KEY NAME...: says what is wrong with these nodes, and how to go back.
stop_turns() {
    local names=("${@:2}")
    warn "$1" "${names[*]}"
    say go_back "$(safe "$earlier_options") ${lost[*]/#/--without }" >&2
    # The earlier pod needs its image and its file.
    if [[ $# == 2 && ${fields_of[$2]-} == *image* && -z ${settings[*]} ]]; then
        say go_back_quickly "$namespace" "$2" >&2
    fi
    say go_on >&2
    [[ $1 == leader_lost ]] || say go_on_without "${names[*]/#/--without }" >&2
    exit 1
}

# wait_for_leader: until it reaches all nodes, if the cluster has had one.
wait_for_leader() {
    if [[ -z $leader ]] || within "$timeout_s" reaches_all; then return; fi
    show_why
    ((${#unreached[@]} > 0)) || stop_turns leader_lost "$leader"
    stop_turns not_reached "${unreached[@]}"
}

# choose_next NAME...: sets `next` to one of them that can stop now.
choose_next() {
    local name
    next=$1
    [[ -n $leader ]] || ask_leader || return 0
    ! within "$settle_s" reaches_all || return 0
    for name in "${unreached[@]}"; do
        if is_among "$name" "$@"; then
            next=$name
            return
        fi
    done
    wait_for_leader
}

wait_for_node() {
    if ! wait_for_pods "$timeout_s" "$1"; then
        pods_trouble
        stop_turns not_back "$1"
    elif [[ -n $leader ]] && ! within "$timeout_s" is_back "$1"; then
        show_why
        stop_turns not_reached "$1"
    fi
}

# in_turn FUNCTION NAME...: the function restarts a node. Each is back before the next one stops.
in_turn() {
    local next waiting=("${@:2}")
    # A proposer talks to all nodes. If one is new first, each turn tests a link between new pods.
    for next in "${@:2}"; do
        if [[ -n $leader && -n ${proposer_of[$next]-} && $next != "$leader" ]]; then
            waiting=("$next" "${waiting[@]}")
            break
        fi
    done
    while ((${#waiting[@]} > 0)); do
        choose_next "${waiting[@]}"
        "$1" "$next"
        wait_for_node "$next"
        note_image "$next"
        mapfile -t waiting < <(printf '%s\n' "${waiting[@]}" | grep -vxF -- "$next")
    done
}
