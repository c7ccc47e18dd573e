#!/usr/bin/env bash
# Makes Kubernetes run the cluster of config/cluster.yaml. It writes the manifests, builds the image
# if the sources have changed, starts new nodes, updates the others in turn, and stops removed ones.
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
# shellcheck source=scripts/lib/plan.sh
source "$root/scripts/lib/plan.sh"
# shellcheck source=scripts/lib/refusals.sh
source "$root/scripts/lib/refusals.sh"
# shellcheck source=scripts/lib/apply.sh
source "$root/scripts/lib/apply.sh"
# shellcheck source=scripts/lib/turns.sh
source "$root/scripts/lib/turns.sh"
# shellcheck source=scripts/lib/edit.sh
source "$root/scripts/lib/edit.sh"

timeout_s=180
at_once=
dry_run=
optimize=
rebuild=
lost=()
confirmed=()

while (($# > 0)); do
    case $1 in
        -h | --help)
            say help_deploy
            exit
            ;;
        --image | --tag | --registry | --overlay) given[${1#--}]=$(value_of "$@") || exit; shift ;;
        --timeout) timeout_s=$(number_of "$@") || exit; shift ;;
        --without)
            name=$(value_of "$@") || exit
            lost+=("$name")
            shift
            ;;
        --remove)
            name=$(value_of "$@") || exit
            confirmed+=("$name")
            shift
            ;;
        --at-once) at_once=yes ;;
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
trap 'put_back_manifests; rm -rf -- "$errors" "$work"' EXIT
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

# confirm_cluster: the plain command is also that for Minikube, and kubectl may point elsewhere.
confirm_cluster() {
    if [[ -z ${given[overlay]-}${given[registry]-} && -t 0 ]] && ! on_minikube; then
        yes_or_no ask_deploy "$(context)" || fail 1 nothing_changed
    fi
}

heading step_check
check_tools
name_sources
find_program
follow_file
read_manifests
put_back_manifests
warn_if_open
if ! look_at_pods || ! look_at_images; then fail 3 kubernetes_silent "$(last_error)"; fi
leave_out_lost
heading step_plan
make_plan
show_plan
if [[ -n $dry_run ]]; then
    say dry_run_ends
    exit
fi
confirm_cluster
find_earlier_options
keep_manifests
heading step_build
provide_image
heading step_apply
apply_first
update_ready "${well[@]}"
for name in "${nodes[@]}"; do
    is_left_out "$name" || note_image "$name"
done
if [[ -n $configuration ]]; then
    apply "$configuration"
    hurry_pods
fi
if [[ -n $digest ]]; then
    restart_outdated
    wait_for_members
    stop_removed
    note_nodes "${listed[@]}"
fi
((${#listed[@]} == 0)) || note_file
wait_for_leader
[[ ! -s $work/cluster.yaml ]] || note paxosd-earlier ''

printf '\n'
kubectl get pods -n "$namespace" -o wide
printf '\n'
show_urls
[[ $namespace == "${PAXOS_NAMESPACE:-paxos}" ]] || say name_namespace "$namespace"
say deploy_next
name_old_volumes
# The first warning has scrolled away by now.
warn_if_open
