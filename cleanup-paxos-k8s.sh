#!/usr/bin/env bash
# Removes paxosd from Kubernetes, in the reverse order of the deployment. The volumes are the data,
# so it asks about them separately; and at the end about Minikube. It can also delete only data.
set -euo pipefail

root=$(cd -- "$(dirname -- "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=scripts/lib/common.sh
source "$root/scripts/lib/common.sh"
# shellcheck source=scripts/lib/target.sh
source "$root/scripts/lib/target.sh"
# shellcheck source=scripts/lib/overlay.sh
source "$root/scripts/lib/overlay.sh"
# shellcheck source=scripts/lib/pods.sh
source "$root/scripts/lib/pods.sh"
# shellcheck source=scripts/lib/volumes.sh
source "$root/scripts/lib/volumes.sh"

overlay=
yes=
keep_data=
all_data=
emptied=()
minikube=ask

while (($# > 0)); do
    case $1 in
        -h | --help)
            say help_cleanup
            exit
            ;;
        -y | --yes) yes=yes ;;
        --keep-data) keep_data=yes ;;
        --data) all_data=yes ;;
        --data-of)
            name=$(value_of "$@") || exit
            emptied+=("$name")
            shift
            ;;
        --overlay) overlay=$(value_of "$@") || exit; shift ;;
        --minikube)
            minikube=$(value_of "$@") || exit
            case $minikube in
                keep | stop | delete) ;;
                *) usage_error bad_minikube "$minikube" ;;
            esac
            shift
            ;;
        --*=*)
            set -- "${1%%=*}" "${1#*=}" "${@:2}"
            continue
            ;;
        *) usage_error no_such_option "$1" ;;
    esac
    shift
done
only_data=$all_data${emptied[0]+yes}
[[ -z $only_data || $only_data$keep_data$minikube == yesask ]] || usage_error data_alone
[[ -z $keep_data || $minikube != delete ]] || usage_error data_in_minikube
# With --yes nobody is asked about Minikube, so it stays as it is.
[[ -z $yes || $minikube != ask ]] || minikube=keep

need kubectl no_kubectl
with_errors_file
if [[ -n $overlay ]]; then
    find_overlay "$overlay"
    render_overlay
fi

# delete KIND ARG...: deletes what there is of a kind, and waits until it is gone.
delete() { kubectl delete "$@" -n "$namespace" --ignore-not-found --timeout=120s; }

# refuse_shared_namespace: this script empties the namespace, and an overlay may name one that other
# programs use too.
refuse_shared_namespace() {
    local listing others
    local fields='{range .items[*]}{.metadata.name} {.spec.template.spec.containers[*].name}{"\n"}{end}'
    [[ $namespace != paxos ]] || return 0
    listing=$(kubectl get deployments,statefulsets,daemonsets -n "$namespace" \
        --request-timeout=10s -o "jsonpath=$fields")
    others=$(awk 'NF && !/ paxosd( |$)/ { print $1 }' <<<"$listing")
    [[ -z $others ]] || fail 4 shared_namespace "$namespace" "${others//$'\n'/, }"
}

# is_visible KIND NAME: the object exists, and the user may read it.
is_visible() {
    local found
    found=$(kubectl get "$1" "$2" -n "$namespace" --ignore-not-found --request-timeout=10s -o name \
        2>"$errors") || grep -q Forbidden "$errors" || fail 3 kubernetes_silent "$(last_error)"
    [[ -n $found ]]
}

# The pod may outlive the StatefulSet, and a user may be allowed to read only pods.
has_controller() { is_visible statefulset paxos-controller || is_visible pod paxos-controller-0; }

# remove_controller: comes before any other change, because a running controller would react to it.
remove_controller() {
    local object was_there=
    if has_controller; then
        was_there=yes
        { delete statefulset paxos-controller --cascade=foreground && delete pod paxos-controller-0; } \
            2>"$errors" || fail 1 controller_not_removed "$(last_error)"
    fi
    # These do nothing without the pod. Kubernetes refuses a user who lacks the permission even if
    # the object does not exist, so a failure does not stop the cleanup.
    for object in configmap/paxos-controller lease/paxos-rollout \
        {serviceaccount,role,rolebinding}/paxos-controller; do
        delete "$object" 2>"$errors" || [[ -z $was_there ]] ||
            warn controller_object_left "$object" "$(last_error)"
    done
}

# refuse_deleted_claims: stopping their pods would delete data that the user has not agreed to lose.
refuse_deleted_claims() {
    local deleted
    deleted=$(deleted_claims 2>"$errors") || fail 3 kubernetes_silent "$(last_error)"
    [[ -z $deleted ]] || fail 4 claims_deleted "$deleted"
}

remove_all_but_volumes() {
    local kind role
    say removing "$namespace"
    remove_controller
    # A later deployment on the same data must know what these pods demanded of their callers.
    if [[ -n $(of_nodes '{.metadata.name}') ]]; then
        kubectl get deployments -n "$namespace" -l role --request-timeout=10s -o json |
            note_packed paxosd-pods 2>/dev/null || true
    fi
    # First what leads to the nodes, then the nodes, those that ask before those that are asked.
    delete ingresses --all
    for kind in servicemonitors prometheusrules; do
        ! knows "$kind.monitoring.coreos.com" || delete "$kind.monitoring.coreos.com" --all
    done
    for role in client learner acceptor proposer machine; do
        delete deployments -l "role=$role"
    done
    # Their pods use volumes, even when they have ended.
    delete cronjobs --all
    delete jobs --all
    delete services --all
    delete poddisruptionbudgets --all
    delete networkpolicies --all
    delete configmaps paxos-dashboard
    # Kubernetes deletes its Secret with it. A user who may not delete the account has not created it.
    delete serviceaccounts paxos-node-key 2>"$errors" || grep -q Forbidden "$errors" ||
        fail 3 kubernetes_silent "$(last_error)"
}

# find_claims OPTION...: sets `claims` to those that kubectl selects, and to the deleted ones whose
# data Minikube has kept.
find_claims() {
    local listing
    look_at_volumes
    listing=$(claims_of "$@")
    mapfile -t claims < <({ printf '%s\n' "$listing" && abandoned_claims; } | grep . | sort -u)
}

# may_delete KEY: nothing that holds data goes without being named first.
may_delete() {
    printf '\n%s' "$red$bold"
    say "$1"
    printf '%s' "$plain"
    printf '  persistentvolumeclaim/%s\n' "${claims[@]}"
    [[ -z $keep_data ]] && { [[ -n $yes ]] || yes_or_no ask_volumes; }
}

# The ConfigMaps stay with the volumes, because they say how the volumes were deployed.
remove_volumes() {
    find_claims
    if ((${#claims[@]} > 0)); then
        if ! may_delete volumes_are_data; then
            say volumes_kept "$namespace"
            return
        fi
        delete_volumes "${claims[@]}"
    fi
    delete configmaps paxos-config paxos-accepted
    kubectl delete namespace "$namespace" --ignore-not-found --timeout=120s
    if [[ -n $is_data_left ]]; then say rest_gone; else say all_gone; fi
}

# needed_nodes: the names of the deployed nodes that were not removed from the cluster. Only
# paxos-accepted knows the controller's changes; earlier releases kept only the annotation.
needed_nodes() {
    local listing
    listing=$(kubectl get configmap paxos-accepted -n "$namespace" --ignore-not-found \
        --request-timeout=10s -o 'jsonpath={.data.nodes}' 2>"$errors") || return 1
    if [[ -n $listing ]]; then
        awk 'NF && $4 != "removed" { printf "%s ", $1 }' <<<"$listing"
    else
        note_of paxosd-nodes
    fi
}

# refuse_last_copies: the nodes that stay must have all writes.
refuse_last_copies() {
    local role name names all left is_hit unhealthy target=k8s
    # A node without a Deployment was removed, or the cleanup has kept its data.
    names=$(needed_nodes) || fail 3 kubernetes_silent "$(last_error)"
    for name in "${emptied[@]}"; do
        if ! is_there "$name" && has_claim "$name" &&
            { is_among "$name" "$names" || [[ -z $names${deployments[*]} ]]; }; then
            fail 4 last_copies "$name"
        fi
    done
    # A pod may be ready although no other node reaches it.
    anywhere status -o lines || true
    unhealthy=$(awk -F '\t' '$1 == "node" && $7 == "false" { print $2 }' <<<"$answer" | xargs)
    for role in acceptor learner machine; do
        names=$(kubectl get deployments -n "$namespace" -l "role=$role" --request-timeout=10s -o name)
        all=0 left=0 is_hit=
        for name in $names; do
            all=$((all + 1))
            if is_among "${name#*/}" "${emptied[@]}"; then
                is_abandoned "${name#*/}-data" || is_hit=yes
            elif is_ready "${name#*/}" && ! is_among "${name#*/}" "$unhealthy"; then
                left=$((left + 1))
            fi
        done
        # A majority has each write. New members need a majority of the acceptors, too.
        [[ $role != learner ]] || all=$((all - 1))
        [[ -z $is_hit ]] || ((2 * left > all)) || fail 4 last_copies "${emptied[*]}"
    done
}

# forget_deleted_data: the claims are gone already, but a restore must not meet the controller or
# the record of the old cluster either.
forget_deleted_data() {
    has_controller || is_visible configmap paxos-accepted || return 0
    say in_cluster "$namespace" "$(context)"
    [[ -n $yes ]] || yes_or_no ask_controller || fail 1 nothing_removed
    remove_controller
    delete configmaps paxos-accepted
}

# remove_data: stops the nodes, and leaves their Deployments.
remove_data() {
    local name pods=role
    look_at_pods || fail 3 kubernetes_silent "$(last_error)"
    refuse_shared_namespace
    find_claims -l role
    # A restore needs the backup.
    mapfile -t claims < <(printf '%s\n' "${claims[@]}" | grep -vx -e '' -e backup-data)
    if [[ -z $all_data ]]; then
        for name in "${emptied[@]}"; do
            is_among "$name-data" "${claims[@]}" || usage_error no_such_volume "$name"
        done
        refuse_last_copies
        claims=("${emptied[@]/%/-data}") pods="app in ($(joined "${emptied[@]}"))"
    fi
    if ((${#claims[@]} == 0)); then
        say no_volumes "$namespace"
        forget_deleted_data
        return
    fi
    say in_cluster "$namespace" "$(context)"
    may_delete "$([[ -n $all_data ]] && echo volumes_are_data || echo volumes_of_nodes)" ||
        fail 1 nothing_removed
    [[ -z $all_data ]] || remove_controller
    for name in $(kubectl get deployments -n "$namespace" -l role --request-timeout=10s -o name); do
        if [[ -n $all_data ]] || is_among "${name#*/}" "${emptied[@]}"; then
            kubectl scale -n "$namespace" "$name" --replicas=0
        fi
    done
    delete pods -l "$pods" >/dev/null
    delete_volumes "${claims[@]}"
    [[ -z $all_data ]] || delete configmaps paxos-accepted
    [[ -z $would_data_return ]] || exit 1
    say data_gone
}

leave_minikube() {
    if ! has minikube || [[ $minikube == keep ]]; then
        return
    fi
    if ! minikube status >/dev/null 2>&1; then
        say minikube_stopped
    elif [[ $minikube == stop ]] || { [[ $minikube == ask ]] && yes_or_no ask_stop; }; then
        minikube stop
    fi
    if [[ $minikube == delete ]] || { [[ $minikube == ask ]] && yes_or_no ask_delete; }; then
        minikube delete
    fi
}

if [[ -n $only_data ]]; then
    remove_data
    exit
elif ! kubectl get namespaces --request-timeout=10s -o name >/dev/null 2>&1; then
    say kubernetes_away
elif ! namespace_is_there; then
    look_at_volumes
    if [[ -n $(abandoned_claims) ]]; then remove_volumes; else say nothing_there "$namespace"; fi
else
    refuse_shared_namespace
    [[ -n $yes && -z $keep_data ]] || refuse_deleted_claims
    if [[ -z $yes ]] && ! yes_or_no ask_remove "$namespace" "$(context)"; then
        say nothing_removed
        exit 0
    fi
    remove_all_but_volumes
    remove_volumes
fi
leave_minikube
