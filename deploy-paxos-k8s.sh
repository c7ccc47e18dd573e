#!/usr/bin/env bash
# Makes Kubernetes run the cluster of config/cluster.yaml. It writes the manifests, builds the image
# if the sources have changed, starts new nodes, updates the others in turn, and stops removed ones.
# This script prepares the image and the manifests. `paxosd deploy-steps` then decides on each step.
set -euo pipefail

root=$(cd -- "$(dirname -- "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=scripts/lib/common.sh
source "$root/scripts/lib/common.sh"
# shellcheck source=scripts/lib/target.sh
source "$root/scripts/lib/target.sh"
# shellcheck source=scripts/lib/pods.sh
source "$root/scripts/lib/pods.sh"
# shellcheck source=scripts/lib/overlay.sh
source "$root/scripts/lib/overlay.sh"
# shellcheck source=scripts/lib/recall.sh
source "$root/scripts/lib/recall.sh"
# shellcheck source=scripts/lib/image.sh
source "$root/scripts/lib/image.sh"
# shellcheck source=scripts/lib/manifests.sh
source "$root/scripts/lib/manifests.sh"
# shellcheck source=scripts/lib/volumes.sh
source "$root/scripts/lib/volumes.sh"
# shellcheck source=scripts/lib/controller.sh
source "$root/scripts/lib/controller.sh"
# shellcheck source=scripts/lib/steps.sh
source "$root/scripts/lib/steps.sh"

timeout_s=180
dry_run=
optimize=
rebuild=
# The options for `paxosd deploy-steps`.
step_options=()

while (($# > 0)); do
    case $1 in
        -h | --help)
            say help_deploy
            exit
            ;;
        --image | --tag | --registry | --overlay) given[${1#--}]=$(value_of "$@") || exit; shift ;;
        --timeout) timeout_s=$(number_of "$@") || exit; shift ;;
        --without | --remove)
            name=$(value_of "$@") || exit
            step_options+=("$1=$name")
            shift
            ;;
        --at-once | --no-controller | --overwrite) step_options+=("$1") ;;
        --dry-run) dry_run=yes ;;
        --optimize) optimize=yes ;;
        --rebuild) rebuild=yes ;;
        --*=*)
            set -- "${1%%=*}" "${1#*=}" "${@:2}"
            continue
            ;;
        *) usage_error no_such_option "$1" ;;
    esac
    shift
done
choose_image
[[ -z ${given[overlay]+yes} ]] || find_overlay "${given[overlay]}"

errors=$(mktemp)
work=$(mktemp -d)
trap 'stop_planner; release_lease; put_back_manifests; rm -rf -- "$errors" "$work"' EXIT
target=k8s
step=0

# heading KEY ARG...: the next step.
heading() {
    ((step += 1))
    printf '\n%s%s. ' "$bold" "$step"
    say "$@"
    printf '%s' "$plain"
}

# An image without a registry is for a Minikube of this machine.
uses_minikube() { [[ -z $registry && $overlay == minikube* ]]; }

check_tools() {
    need docker no_docker
    need kubectl no_kubectl
    find_namespace
    # The record says whether Minikube is needed, but a stopped Minikube tells it only afterwards.
    if read_record; then choose_overlay; else overlay=${given[overlay]-minikube}; fi
    choose_image
    # After `minikube docker-env`, the compiler would compete with the pods for Minikube's memory.
    if [[ -n ${MINIKUBE_ACTIVE_DOCKERD:-} ]] && uses_minikube; then
        eval "$(minikube docker-env --unset --shell bash)"
    fi
    docker info >/dev/null 2>"$errors" || fail 1 docker_silent "$(last_error)"
    if uses_minikube; then
        need minikube no_minikube
        start_minikube
        on_minikube || fail 1 other_context "$(context)"
    fi
    read_record || fail 3 kubernetes_silent "$(last_error)"
    choose_overlay
    choose_image
    say_recalled
    if [[ -z $registry ]] && ! on_minikube; then
        say no_registry "$reference"
    fi
    [[ -z $registry ]] || check_architecture
}

start_minikube() {
    local code=0
    minikube status >/dev/null 2>&1 || code=$?
    if ((code == 0)); then
        say minikube_runs
    elif [[ -n $dry_run ]]; then
        fail 3 dry_run_needs_minikube
    elif ((code <= 7)); then
        # It exists and was stopped; it keeps the driver and the runtime that it has.
        say minikube_starts
        minikube start
    else
        say minikube_starts
        minikube start --driver=docker --container-runtime=docker
    fi
    # Without it only the Ingress does not work.
    [[ -n $dry_run ]] || minikube addons enable ingress || warn no_ingress
}

# Only this machine reaches the ports of its Minikube.
warn_if_open() { uses_minikube || ! is_open || warn open_cluster "$overlay"; }

# refuse_if_open: outside of Minikube, only an overlay that was chosen may publish open ports.
refuse_if_open() {
    [[ -n ${given[overlay]-}${recorded[overlay]-} ]] || on_minikube || ! is_open ||
        fail 4 open_by_default "$(context)" "$overlay"
}

# confirm_cluster: the plain command is also that for Minikube, and kubectl may point elsewhere.
confirm_cluster() {
    if [[ -z ${given[overlay]-}${given[registry]-} && -t 0 ]] && ! on_minikube; then
        yes_or_no ask_deploy "$(context)" || fail 1 nothing_changed
    fi
}

# prepare_change: the plan has been shown, and nothing has changed so far.
prepare_change() {
    refuse_if_open
    confirm_cluster
    find_earlier_options
    keep_manifests
    heading step_build
    prepare_image
}

# show_result SCHEME NAME...: these removed nodes have left their volumes.
show_result() {
    scheme=$1
    shift
    printf '\n'
    kubectl get pods -n "$namespace" -o wide
    printf '\n'
    show_urls
    [[ $namespace == "${PAXOS_NAMESPACE:-paxos}" ]] || say name_namespace "$namespace"
    say deploy_next
    if (($# > 0)); then
        say volumes_stay
        printf '  %s\n' "$(deleting_command "$@")"
    fi
    # The first warning has scrolled away by now.
    warn_if_open
}

heading step_check
check_tools
name_sources
find_program
follow_file
render_overlay
put_back_manifests
warn_if_open
serve_steps --namespace="$namespace" --overlay="$overlay" ${given[overlay]:+--overlay-named} \
    --timeout="$timeout_s" ${dry_run:+--dry-run} "${step_options[@]}"
