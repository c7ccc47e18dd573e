# shellcheck shell=bash disable=SC2034,SC2154 # The scripts share variables across files.
# Runs `paxosd deploy-steps`, which decides on each step of a deployment, and carries out what it
# asks for. crates/kubernetes/src/script/shell.rs describes the requests.

# The process of `paxosd deploy-steps`, once it has started.
planner_process=
# The process that renews the Lease while this script holds it, and the patch that releases it.
lease_keeper='' lease_release=''

# serve_steps OPTION...: returns when the deployment is done. If it fails, a request ends the script.
serve_steps() {
    local request_mode request_input request_count request_word request_code request_words
    coproc planner { run_planner "$@"; }
    planner_process=$!
    # Bash forgets the descriptors of a coprocess when it ends, even if a request is still unread.
    [[ -n ${planner[1]-} ]] || fail 1 planner_ended
    exec {requests}<&"${planner[0]}" {replies}>&"${planner[1]}"
    while read_field request_mode && read_field request_input && read_field request_count; do
        request_words=()
        while ((request_count-- > 0)) && read_field request_word; do
            request_words+=("$request_word")
        done
        [[ $request_mode != 'done' ]] || return 0
        request_code=0
        : >"$work/stdout" 2>"$work/stderr"
        case $request_mode in
            # In a condition, bash would ignore a failure inside a function.
            run) perform_request ;;
            attempt) perform_request || request_code=$? ;;
            read) perform_request >"$work/stdout" 2>"$work/stderr" || request_code=$? ;;
        esac
        send_reply >&"$replies"
    done
    fail 1 planner_ended
}

# stop_planner: in a container, it ignores the signal, and ends when its input does.
stop_planner() {
    [[ -n $planner_process ]] || return 0
    local descriptor
    for descriptor in ${replies-} ${planner[1]-}; do exec {descriptor}>&-; done
    stop_process "$planner_process"
}

# stop_process ID: ends a child of this script, and waits for it.
stop_process() { { kill "$1" && wait "$1"; } 2>/dev/null || true; }

read_field() { IFS= read -r -d '' -u "$requests" "$1"; }

# perform_request: a command without input keeps the terminal, because it may ask a question.
perform_request() {
    if [[ -z $request_input ]]; then
        "${request_words[@]}"
    else
        printf '%s' "$request_input" >"$work/stdin"
        "${request_words[@]}" <"$work/stdin"
    fi
}

send_reply() {
    local stream
    printf '%s\0' "$request_code"
    for stream in "$work/stdout" "$work/stderr"; do
        [[ ! -s $stream ]] || tr -d '\0' <"$stream"
        printf '\0'
    done
}

# ask_nodes [DEPLOYMENT NODE PATH]...: asks all at the same time. Prints each response, or nothing if
# there is none, followed by a record separator.
ask_nodes() {
    local number pids=()
    while (($# > 0)); do
        at "$1" get "$2" "$3" </dev/null >"$work/response${#pids[@]}" 2>/dev/null &
        pids+=("$!")
        shift 3
    done
    for number in "${!pids[@]}"; do
        ! wait "${pids[number]}" || cat -- "$work/response$number"
        printf '\036'
    done
}

# apply_documents: applies standard input, and prints only what changes.
apply_documents() { kubectl apply -f - | sed '/ unchanged$/d'; }

controller_manifests() { cat -- "$root/k8s/controller/controller.yaml"; }

list_abandoned_claims() {
    look_at_volumes
    abandoned_claims
}

# show_why NAME...: what `paxosd why` says in the first of these Deployments that answers.
show_why() {
    local name said=
    : >"$errors"
    for name in "$@"; do
        said=$(at "$name" why </dev/null 2>"$errors") || true
        [[ -z $said ]] || break
    done
    wrap "$(grep -v '^command terminated' "$errors" || true)"$'\n'"$said" >&2
}

# advise KEY ARG...: a line of advice after an error.
advise() { say "$@" >&2; }

# advise_going_back OPTIONS: these options are needed again.
advise_going_back() { advise go_back "$(safe "$earlier_options") $1"; }

# lease_holder: the name under which this run holds the Lease.
lease_holder() { printf 'deploy-paxos-k8s.sh on %s, process %s' "${HOSTNAME//[^[:alnum:].-]/}" "$$"; }

patch_lease() {
    kubectl patch lease paxos-rollout -n "$namespace" --request-timeout=8s --type=json --patch "$1"
}

# keep_lease SECONDS RENEWAL RELEASE: repeats the first patch for as long as this script runs.
keep_lease() {
    lease_release=$3
    (
        exec {requests}<&- {replies}>&-
        trap 'stop_process "${sleeper-}"; exit' TERM
        while kill -0 "$$"; do
            sleep "$1" &
            sleeper=$!
            wait "$sleeper" || true
            sleeper=
            ! kill -0 "$$" || patch_lease "$2" || true
        done
    ) </dev/null >/dev/null 2>&1 3>&- &
    lease_keeper=$!
}

# release_lease: the controller goes on at once. Otherwise it would when the Lease has expired.
release_lease() {
    [[ -n $lease_keeper ]] || return 0
    stop_process "$lease_keeper"
    patch_lease "$lease_release" >/dev/null 2>&1 || true
}
