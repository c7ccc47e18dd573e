# shellcheck shell=bash disable=SC2034,SC2154 # The scripts share variables across files.
# Applies the manifests: first all that stops no ready node, then the ready nodes in turn.

# add_claims: adds the volume claims to `others`. One that exists keeps its size if Kubernetes cannot
# change that. Fails if kubectl does not list them.
add_claims() {
    local listing claim name size wanted
    local fields='{range .items[*]}{.metadata.name} {.spec.resources.requests.storage}{"\n"}{end}'
    listing=$(kubectl get persistentvolumeclaims -n "$namespace" --request-timeout=10s \
        -o "jsonpath=$fields" 2>"$errors") || return 1
    for claim in "${claims[@]}"; do
        name=$(sed -n 's/^  name: //p' <<<"$claim")
        wanted=$(sed -n 's/^      storage: //p' <<<"$claim")
        size=$(awk -v name="$name" '$1 == name { print $2 }' <<<"$listing")
        if [[ -n $size && $size != "$wanted" ]] &&
            ! kubectl apply --dry-run=server -f - <<<"$claim" >/dev/null 2>&1; then
            warn claim_keeps_size "$name" "$size" "$wanted"
            claim=${claim/"      storage: $wanted"/"      storage: $size"}
        fi
        others+=$claim$'---\n'
    done
}

# apply DOCUMENTS: prints only what changes.
apply() { [[ $1 != *'kind: '* ]] || kubectl apply -f - <<<"$1" | sed '/ unchanged$/d'; }

restart() { kubectl rollout restart -n "$namespace" "deployment/$1"; }

has_other_image() { is_there "$1" && [[ ${image_of[$1]-} != "$image_id" ]]; }

# forget_image NAME: if it does not come back, no later run may think that it has the old image.
forget_image() {
    ! has_other_image "$1" || kubectl annotate -n "$namespace" "deployment/$1" \
        paxosd-image=unknown paxosd-source=unknown --overwrite >/dev/null
}

# update NAME: an unchanged Deployment does not notice a new image under an old name.
update() {
    forget_image "$1"
    apply "${document_of[$1]}"
    [[ -n ${fields_of[$1]-} ]] || restart "$1"
}

# is_stuck NAME: the new file may help it, and Kubernetes would wait for minutes with the next start.
is_stuck() {
    is_there "$1" && ! is_ready "$1" || return 1
    [[ -n $is_broken${keys_of[$1]-} || (-n ${settings[*]} && ${waits_of[$1]-} == CrashLoopBackOff) ]]
}

# file_can_wait: a node that restarts during the upgrade with the old program does not know new
# settings, so the programs come first where they can.
file_can_wait() {
    local name
    [[ -z $at_once$is_broken${moved[*]}${unreached[*]} ]] && ! changes_nodes || return 1
    for name in "${nodes[@]}"; do
        is_there "$name" && is_ready "$name" || return 1
    done
}

# wait_for_all [KEY]: if a node is not ready in time, fails with that message.
wait_for_all() {
    heading step_wait "$timeout_s"
    wait_for_pods "$timeout_s" && return
    pods_trouble
    (($# == 0)) || warn "$1"
    exit 1
}

# apply_first: everything but the nodes that are ready, which it lists in `well`. Restarting nodes
# that are missing or not ready takes nothing away.
apply_first() {
    local name first=()
    well=()
    if ! look_at_pods || ! add_claims; then fail 3 kubernetes_silent "$(last_error)"; fi
    # Without the Prometheus Operator nobody knows these kinds, and applying them would fail.
    if [[ -z $monitors ]] || knows servicemonitors.monitoring.coreos.com; then
        others+=$monitors
    else
        warn no_monitors
    fi
    if ! file_can_wait; then
        others+=${configuration:+$configuration$'---\n'}
        configuration=
    fi
    for name in "${nodes[@]}"; do
        ! is_left_out "$name" || continue
        if [[ -z $at_once ]] && is_there "$name" && is_ready "$name"; then
            well+=("$name")
        else
            others+=${document_of[$name]}$'---\n'
            first+=("$name")
            forget_image "$name"
        fi
    done
    [[ -z $digest ]] || note_nodes "${listed[@]}" "${removed[@]}"
    # kustomize puts the namespace first and what needs others after them.
    apply "$others"
    if [[ -s $work/running.yaml || (-s $work/cluster.yaml && -z $configuration) ]]; then
        record_options
    fi
    [[ -n $configuration ]] || hurry_pods
    [[ -n $digest || -z ${listed[*]} ]] || note_nodes "${listed[@]}"
    for name in "${first[@]}"; do
        if [[ -z ${fields_of[$name]-} ]] && { has_other_image "$name" || is_stuck "$name"; }; then
            restart "$name"
        fi
        is_there "$name" || note_image "$name"
    done
    if ((${#first[@]} > 0)); then wait_for_all ${well:+others_left}; fi
}

# update_ready NAME...: those whose pods change do so in turn.
update_ready() {
    local name changing=() documents=
    for name in "$@"; do
        if has_other_image "$name" || [[ -n ${fields_of[$name]-} ]]; then
            changing+=("$name")
        else
            documents+=${document_of[$name]}$'---\n'
        fi
    done
    if ((${#changing[@]} > 0)); then
        # A restart must not take away the vote that stands in for a lost node.
        if [[ -n $leader ]] && changes_nodes; then wait_for_members; fi
        # The Services have only the new ports by now.
        [[ -z $leader || -z ${moved[*]} ]] || wait_for_file
        heading renewing
        in_turn update "${changing[@]}"
        wait_for_all
    fi
    # Only their labels and the like can differ.
    [[ -z $documents ]] || kubectl diff -f - <<<"$documents" >/dev/null 2>&1 || apply "$documents"
}
