#!/usr/bin/env bash
# Removes paxosd from Kubernetes, in the reverse order of the deployment. The volumes are the data,
# so it asks about them separately; and at the end about Minikube.
set -euo pipefail

root=$(cd -- "$(dirname -- "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=scripts/lib.sh
source "$root/scripts/lib.sh"
# shellcheck source=scripts/target.sh
source "$root/scripts/target.sh"
# shellcheck source=scripts/overlay.sh
source "$root/scripts/overlay.sh"

overlay=
yes=
keep_data=
minikube=ask

while (($# > 0)); do
    case $1 in
        -h | --help)
            say help_cleanup
            exit
            ;;
        -y | --yes) yes=yes ;;
        --keep-data) keep_data=yes ;;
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
# With --yes nobody is asked about Minikube, so it stays as it is.
[[ -z $yes || $minikube != ask ]] || minikube=keep

need kubectl no_kubectl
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

remove_all_but_volumes() {
    local kind role
    say removing "$namespace"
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
    delete configmaps paxos-config paxos-dashboard
}

# Nothing that holds data goes without being named first.
remove_volumes() {
    local claims
    claims=$(kubectl get persistentvolumeclaims -n "$namespace" --request-timeout=10s -o name)
    if [[ -n $claims ]]; then
        printf '\n%s' "$red$bold"
        say volumes_are_data
        printf '%s' "$plain"
        printf '  %s\n' "${claims//$'\n'/$'\n'  }"
        if [[ -n $keep_data ]] || { [[ -z $yes ]] && ! yes_or_no ask_volumes; }; then
            say volumes_kept "$namespace"
            return
        fi
        delete persistentvolumeclaims --all
    fi
    kubectl delete namespace "$namespace" --ignore-not-found --timeout=120s
    say all_gone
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

if ! kubectl get namespaces --request-timeout=10s -o name >/dev/null 2>&1; then
    say kubernetes_away
elif ! namespace_is_there; then
    say nothing_there "$namespace"
else
    refuse_shared_namespace
    if [[ -z $yes ]] && ! yes_or_no ask_remove "$namespace" "$(kubectl config current-context)"; then
        say nothing_removed
        exit 0
    fi
    remove_all_but_volumes
    remove_volumes
fi
leave_minikube
