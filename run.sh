#!/usr/bin/env bash
# Starts the cluster and shows its state. On this machine it builds paxosd, runs ten nodes in the
# background, and can kill and start single nodes. On Kubernetes it waits for the pods that
# deploy-paxos-k8s.sh has created. Needs Linux and bash; locally also Rust and a C linker.
set -euo pipefail

# absolute PATH: the same path, beginning with a slash.
absolute() {
    case $1 in
        /*) printf '%s' "$1" ;;
        *) printf '%s/%s' "${PWD%/}" "$1" ;;
    esac
}

root=$(cd -- "$(dirname -- "${BASH_SOURCE[0]}")" && pwd)
called_from=$PWD
PAXOSD_DATA=$(absolute "${PAXOSD_DATA:-$root/data}")
CARGO_TARGET_DIR=$(absolute "${CARGO_TARGET_DIR:-$root/target}")
[[ -z ${PAXOSD_BIN:-} ]] || PAXOSD_BIN=$(absolute "$PAXOSD_BIN")
if [[ -n ${PAXOSD_CONFIG:-} ]]; then
    PAXOSD_CONFIG=$(absolute "$PAXOSD_CONFIG")
    export PAXOSD_CONFIG
fi
# This script is about the cluster that it starts, not about one that the shell names.
unset PAXOSD_ENDPOINTS

# shellcheck source=scripts/lib/common.sh
source "$root/scripts/lib/common.sh"
# shellcheck source=scripts/lib/target.sh
source "$root/scripts/lib/target.sh"
# shellcheck source=scripts/lib/survey.sh
source "$root/scripts/lib/survey.sh"
# shellcheck source=scripts/lib/pods.sh
source "$root/scripts/lib/pods.sh"
# shellcheck source=scripts/lib/controller.sh
source "$root/scripts/lib/controller.sh"

bin=${PAXOSD_BIN:-$(newest_build)}
config=$data/cluster.dev.yaml
log=$data/logs/dev.log
wait_s=60
first_value='hello from run.sh'
cd -- "$root"

build() {
    if [[ -n ${PAXOSD_BIN:-} ]]; then
        [[ -x $bin ]] || fail 1 no_program "$bin"
        return
    fi
    need cargo no_cargo
    export CARGO_TARGET_DIR
    if [[ -n $quick ]]; then
        say building_quickly
        cargo quick --locked
        bin=$builds/debug/paxosd
    else
        say building
        cargo build --release --locked --bin paxosd
        bin=$builds/release/paxosd
    fi
}

need_bin() { [[ -x $bin ]] || fail 1 not_built; }

runs() { [[ -x $bin ]] && local_runs; }

# is_stopped: no local cluster runs. One that runs but does not answer is not stopped.
is_stopped() {
    local code=0
    if [[ ! -x $bin ]]; then
        [[ ! -S $data/run/dev.sock ]] || fail 1 no_binary_to_stop
        return 0
    fi
    "$bin" dev status --data "$data" >/dev/null 2>&1 || code=$?
    ((code == 3))
}

stop() { "$bin" dev stop --data "$data"; }

# shown PATH: the path, relative if it is below the directory where the user is.
shown() {
    if [[ $1 == "$called_from"/* ]]; then
        printf './%s' "${1#"$called_from"/}"
    else
        printf '%s' "$1"
    fi
}

# need_cluster: exits if no local cluster runs.
need_cluster() { runs || fail 3 none_runs "$(shown "$data")"; }

# give_up KEY ARG...: stops the cluster that did not start as it should, and says why.
give_up() {
    local line
    stop >/dev/null 2>&1 || true
    clear_progress
    say last_lines "$(shown "$log")" >&2
    tail -n 15 -- "$log" | while IFS= read -r line; do
        wrap "$line" '  ' >&2
    done
    fail 1 "$@"
}

# progress TEXT: on a terminal one line that changes in place; elsewhere a line for each change.
progress() {
    local screen fitted=$1
    find_width
    if [[ -t 1 ]]; then
        ((${#1} < screen)) || fit "$1" "$((screen - 1))"
        printf '\r\033[K%s' "$fitted"
    elif [[ $1 != "${before:-}" ]]; then
        printf '%s\n' "$1"
    fi
    before=$1
}

end_progress() { [[ ! -t 1 ]] || printf '\n'; }
clear_progress() { [[ ! -t 1 ]] || printf '\r\033[K'; }

# wait_until_all_are_well PID: waits for all nodes. There is a leader before the last learner is
# healthy.
wait_until_all_are_well() {
    local pid=$1 begun=$SECONDS
    while true; do
        kill -0 "$pid" 2>/dev/null || give_up ended_early
        # Another cluster may use the same ports; only our own one counts.
        if ! runs || ! PAXOSD_CONFIG=$config survey; then
            nodes=()
            progress "$(text starting)"
        elif can_choose && all_well; then
            progress "$(text all_serve "${#nodes[@]}")"
            # The status that is printed next says the same.
            clear_progress
            return
        else
            progress "$(text some_wait "$(count_well)" "${#nodes[@]}")"
        fi
        ((SECONDS - begun < wait_s)) || break
        sleep 0.1
    done
    end_progress
    if ((${#nodes[@]} == 0)) || ! can_choose; then
        ((${#nodes[@]} == 0)) || why_no_leader >&2
        give_up no_leader_after "$wait_s"
    fi
    # The others can work without one unhealthy node, so they are not stopped.
    warn some_unwell "$wait_s"
    why_unwell >&2
}

# try KEY COMMAND ARG...: asks the cluster until it answers, and sets `answer`. On a busy machine a
# new cluster may lose its leader once more. KEY is what to say when the time is up.
try() {
    local key=$1 until=$((SECONDS + wait_s))
    shift
    until answer=$("$bin" "$@" --config "$config" --timeout-ms 10000 2>"$errors"); do
        ((SECONDS < until)) || {
            last_error >&2
            printf '\n' >&2
            give_up "$key"
        }
        sleep 0.5
    done
}

# first_value: shows that the cluster works. An empty list gets a first value; the key makes sure
# that it is written once, however often we try.
first_value() {
    local answer index
    try first_not_read read --numbered --limit 1
    if [[ -n $answer ]]; then
        say values_kept "${answer%%$'\t'*}"
        return
    fi
    try first_not_written send "$first_value" --key run.sh-first-value
    [[ $answer =~ index\ ([0-9]+) ]] || give_up first_without_index "$answer"
    index=${BASH_REMATCH[1]}
    try first_not_read read --from "$index" --limit 1
    [[ $answer == "\"$first_value\"" ]] || give_up first_differs "$index" "$answer"
    say first_written "$answer"
}

# next_steps: the next commands, as they can be copied.
next_steps() {
    local whom=''
    # With a configuration of your own, the commands must be told where the nodes are.
    [[ -z ${PAXOSD_CONFIG:-} ]] || whom=" --config $(shown "$config")"
    say local_next "$(shown "$data")"
    if [[ $(command -v paxosd) != "$bin" ]]; then
        local dir=${bin%/*}
        # shellcheck disable=SC2016 # The shell that this is copied to knows both.
        printf '  export PATH="%s:$PATH"\n' "${dir/#"$called_from/"/'$PWD/'}"
    fi
    say local_commands "$whom" "$whom"
    # It has another port where the cluster has other ports, and none where none was free.
    whom=$("$bin" dev status --data "$data" | grep '^http://') || return 0
    say local_page "$whom"
}

up() {
    if runs; then
        say runs_already
        say keeps_build
        "$bin" status --config "$config"
        return
    fi
    build
    mkdir -p -- "${log%/*}"
    # Ctrl-C in this terminal must not end the cluster, so it gets a process group of its own.
    local detach=()
    ! has setsid || detach=(setsid)
    "${detach[@]}" nohup "$bin" dev --data "$data" </dev/null >"$log" 2>&1 &
    local pid=$!
    trap 'give_up interrupted' INT TERM
    with_errors_file
    target=local
    wait_until_all_are_well "$pid"
    first_value
    trap - INT TERM
    printf '\n'
    local code=0
    "$bin" status --config "$config" || code=$?
    printf '\n'
    next_steps
    return "$code"
}

# up_k8s: waits until the nodes on Kubernetes have elected a leader, and says what they wait for. It
# starts nothing.
up_k8s() {
    need kubectl no_kubectl
    namespace_is_there || fail 3 no_namespace "$namespace"
    with_errors_file
    target=k8s
    local begun=$SECONDS code=0
    say pods_wait "$timeout_s"
    wait_for_pods "$timeout_s" || code=$?
    ((code == 0)) || pods_trouble
    if ((${#deployments[@]} > 0)) && none_wanted; then
        show_controller
        fail 3 all_scaled_down "$namespace"
    fi
    # There can be a leader before all pods are ready.
    wait_for_leader "$((timeout_s - (SECONDS - begun)))" || code=3
    printf '\n'
    if ((${#nodes[@]} > 0)); then
        headline
        printf '\n\n'
        health_table
        printf '\n'
    fi
    show_controller
    show_urls
    say k8s_next "$namespace"
    return "$code"
}

# is_hopeless: so many nodes were stopped on purpose that no leader can be elected.
is_hopeless() {
    local name may_vote=0 may_lead=0
    for name in "${nodes[@]}"; do
        is_scaled_down "$(place_of "$name")" || case ${role_of[$name]} in
            acceptor) ((may_vote += 1)) ;;
            proposer) ((may_lead += 1)) ;;
        esac
    done
    ((may_vote < quorum_need || may_lead == 0))
}

# are_expected_well: every node is healthy whose pod is ready and was not stopped on purpose.
are_expected_well() {
    local name place
    for name in "${nodes[@]}"; do
        place=$(place_of "$name")
        [[ ${well_of[$name]} == true || -z ${wanted_of[$place]:-} ]] || ! is_ready "$place" ||
            return 1
    done
}

# wait_for_leader SECONDS: waits for a leader, and then a moment until the other nodes know it.
wait_for_leader() {
    local until=$((SECONDS + $1)) settle=$((SECONDS + 10))
    while true; do
        if survey; then
            if can_choose && { are_expected_well || ((SECONDS >= settle)); }; then
                progress "$(text headline_leader "$leader")"
                end_progress
                return
            elif can_choose; then
                progress "$(text some_wait "$(count_well)" "${#nodes[@]}")"
            else
                progress "$(text waiting_leader "$quorum_have" "$quorum_need")"
                ! is_hopeless || break
            fi
        else
            progress "$(text nobody_answers "$(text target_k8s)" "$(last_error)")"
        fi
        ((SECONDS < until)) || break
        sleep 1
    done
    end_progress
    ! can_choose || return 0
    warn no_leader_in_time
    ((${#nodes[@]} == 0)) || why_no_leader >&2
    return 3
}

one_name() { (($# == 2)) || fail 1 wants_name "$1"; }
no_name() { (($# <= 1)) || fail 1 takes_nothing "$1"; }

where=
quick=
timeout_s=180
rest=()
while (($# > 0)); do
    case $1 in
        --k8s) where=k8s ;;
        --local) where=local ;;
        --quick) quick=yes ;;
        --timeout) timeout_s=$(number_of "$@") || exit; shift ;;
        --timeout=*) timeout_s=$(number_of --timeout "${1#*=}") || exit ;;
        -h | --help)
            say help_run
            exit
            ;;
        -?*) usage_error no_such_option "$1" ;;
        *) rest+=("$1") ;;
    esac
    shift
done
set -- "${rest[@]}"
if [[ -n $quick ]]; then
    [[ $where != k8s ]] || usage_error local_only --quick
    where=local
fi

case ${1:-up} in
    help) say help_run ;;
    up)
        no_name "$@"
        if [[ -z $where ]] && namespace_is_there; then
            say namespace_found "$namespace"
            where=k8s
        fi
        if [[ $where == k8s ]]; then up_k8s; else up; fi
        ;;
    *)
        [[ $where != k8s ]] || usage_error local_only "$1"
        case $1 in
            status)
                no_name "$@"
                need_bin
                need_cluster
                "$bin" status --config "$config"
                ;;
            stop)
                no_name "$@"
                if is_stopped; then say nothing_runs "$(shown "$data")"; else stop; fi
                ;;
            start | kill)
                one_name "$@"
                need_bin
                need_cluster
                "$bin" dev "$1" --data "$data" -- "$2"
                ;;
            logs)
                (($# <= 2)) || fail 1 logs_one_name
                file=$data/logs/${2:-dev}.log
                [[ -f $file ]] || fail 1 no_file "$file"
                tail -n 50 -- "$file"
                ;;
            *) usage_error no_such_verb "$1" 'status, stop, kill, start, logs' ;;
        esac
        ;;
esac
