#!/usr/bin/env bash
# Makes Kubernetes run the cluster of config/cluster.yaml. It writes the manifests, builds the image
# if the sources have changed, starts new nodes, updates the others in turn, and stops removed ones.
set -euo pipefail

root=$(cd -- "$(dirname -- "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=scripts/lib.sh
source "$root/scripts/lib.sh"
# shellcheck source=scripts/target.sh
source "$root/scripts/target.sh"
# shellcheck source=scripts/pods.sh
source "$root/scripts/pods.sh"
# shellcheck source=scripts/overlay.sh
source "$root/scripts/overlay.sh"
# shellcheck source=scripts/image.sh
source "$root/scripts/image.sh"
# shellcheck source=scripts/plan.sh
source "$root/scripts/plan.sh"
# shellcheck source=scripts/edit.sh
source "$root/scripts/edit.sh"

image=paxos-node
tag=latest
registry=
overlay=minikube
timeout_s=180
at_once=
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
        --image) image=$(value_of "$@") || exit; shift ;;
        --tag) tag=$(value_of "$@") || exit; shift ;;
        --registry) registry=$(value_of "$@") || exit; shift ;;
        --overlay) overlay=$(value_of "$@") || exit; shift ;;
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
[[ $image =~ ^[a-z0-9][a-z0-9._/-]*$ ]] || usage_error bad_image "$image"
[[ $tag =~ ^[A-Za-z0-9_][A-Za-z0-9._-]*$ ]] || usage_error bad_image "$tag"
registry=${registry%/}
[[ $registry =~ ^([A-Za-z0-9.:/_-]*)$ ]] || usage_error bad_image "$registry"
reference=${registry:+$registry/}$image:$tag

find_overlay "$overlay"

errors=$(mktemp)
work=$(mktemp -d)
trap 'rm -rf -- "$errors" "$work"' EXIT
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
    # After `minikube docker-env`, the compiler would compete with the pods for Minikube's memory.
    if [[ -n ${MINIKUBE_ACTIVE_DOCKERD:-} ]] && uses_minikube; then
        eval "$(minikube docker-env --unset --shell bash)"
    fi
    docker info >/dev/null 2>"$errors" || fail 1 docker_silent "$(last_error)"
    if uses_minikube; then
        need minikube no_minikube
        start_minikube
        on_minikube || fail 1 other_context "$(kubectl config current-context 2>/dev/null)"
    fi
    kubectl get namespaces --request-timeout=10s -o name >/dev/null 2>"$errors" ||
        fail 3 kubernetes_silent "$(last_error)"
    if [[ -z $registry ]] && ! uses_minikube; then
        say no_registry "$reference"
    fi
    [[ -z $registry ]] || check_architecture
}

start_minikube() {
    local code=0
    minikube status >/dev/null 2>&1 || code=$?
    if ((code == 0)); then
        say minikube_runs
    elif ((code <= 7)); then
        # It exists and was stopped; it keeps the driver and the runtime that it has.
        say minikube_starts
        minikube start
    else
        say minikube_starts
        minikube start --driver=docker --container-runtime=docker
    fi
    # Without it only the Ingress does not work.
    minikube addons enable ingress || warn no_ingress
}

# The manifests with our image in each of their containers.
manifests() { sed -E "s#^( *(- )?image: ).*paxos-node[^ ]*\$#\\1$reference#" <<<"$rendered"; }

# Of each Deployment of the manifests its document and its role; the volume claims; what the
# Prometheus Operator reads; the nodes' configuration; all other documents; and the image that each
# Deployment was seen to run with, and its sources, as we noted at it.
declare -a nodes=() claims=()
declare -A document_of=() role_of=() image_of=() source_of=()
monitors=
configuration=
others=

# deployment_name: of the document on standard input, its name and its role, where it is a
# Deployment of the namespace.
deployment_name() {
    awk -v namespace="$namespace" '
        /^[^ ]/ { at = $1 }
        /^kind: Deployment$/ { is_deployment = 1 }
        at == "metadata:" && /^  name: / { name = $2 }
        at == "metadata:" && /^    role: / { role = $2 }
        at == "metadata:" && $0 ~ "^  namespace: \"?" namespace "\"?$" { is_ours = 1 }
        END { if (is_deployment && is_ours) print name, role }'
}

# read_manifests: renders the overlay, and sets the variables above but for the images.
read_manifests() {
    local line document='' name role
    render_overlay
    while IFS= read -r line; do
        if [[ $line != --- ]]; then
            document+=$line$'\n'
            continue
        fi
        read -r name role < <(deployment_name <<<"$document") || name=
        if [[ -n $name ]]; then
            nodes+=("$name")
            document_of[$name]=$document
            role_of[$name]=$role
        elif [[ $'\n'$document == *$'\nkind: PersistentVolumeClaim\n'* ]]; then
            claims+=("$document")
        elif [[ $'\n'$document =~ $'\nkind: '(ServiceMonitor|PrometheusRule)$'\n' ]]; then
            monitors+=$document$'---\n'
        elif [[ $'\n'$document =~ $'\n  name: paxos-config\n' ]]; then
            configuration=$document
        else
            others+=$document$'---\n'
        fi
        document=
    done < <(manifests && printf -- '---\n')
}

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
        left_out[$name]=yes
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

# look_at_images: what we noted. No image has an empty name, so one that was never noted differs.
look_at_images() {
    local listing name image source
    local fields='{range .items[*]}{.metadata.name} {.metadata.annotations.paxosd-image}'
    fields+=' {.metadata.annotations.paxosd-source}{"\n"}{end}'
    listing=$(kubectl get deployments -n "$namespace" --request-timeout=10s \
        -o "jsonpath=$fields" 2>"$errors") || return 1
    while read -r name image source; do
        [[ -z $name ]] || image_of[$name]=$image source_of[$name]=$source
    done <<<"$listing"
}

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

# note_image NAME: it runs with the image that was built. Once is enough.
note_image() {
    [[ ${image_of[$1]-} != "$image_id" || ${source_of[$1]-} != "$source_id" ]] || return 0
    image_of[$1]=$image_id source_of[$1]=$source_id
    kubectl annotate -n "$namespace" "deployment/$1" "paxosd-image=$image_id" \
        "paxosd-source=$source_id" --overwrite >/dev/null
}

# is_there NAME: whether the Deployment was there before.
is_there() { [[ -n ${wanted_of[$1]-} ]]; }

# restart NAME: a pod that runs does not notice a new image under an old name.
restart() {
    is_there "$1" && [[ ${image_of[$1]-} != "$image_id" ]] || return 0
    # If it does not come back, no later run may think that it has the old image.
    kubectl annotate -n "$namespace" "deployment/$1" paxosd-image=unknown paxosd-source=unknown \
        --overwrite >/dev/null
    kubectl rollout restart -n "$namespace" "deployment/$1"
}

# Whether each node is there, and ready. Then the configuration can wait for the new program.
all_ready() {
    local name
    for name in "${nodes[@]}"; do
        is_there "$name" && is_ready "$name" || return 1
    done
}

# apply DOCUMENTS: prints only what changes.
apply() { kubectl apply -f - <<<"$1" | sed '/ unchanged$/d'; }

# wait_for_all [KEY]: if a node is not ready in time, fails with that message.
wait_for_all() {
    heading step_wait "$timeout_s"
    wait_for_pods "$timeout_s" && return
    pods_trouble
    (($# == 0)) || warn "$1"
    exit 1
}

# wait_for_node NAME: after its restart.
wait_for_node() {
    wait_for_pods "$timeout_s" "$1" && return
    pods_trouble
    fail 1 renew_stopped "$1" "$namespace" "$1" "$1"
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
    # A node that restarts during the upgrade with the old program does not know new settings, so
    # the programs come first where they can.
    if [[ -n $at_once$is_broken${moved[*]} ]] || changes_nodes || ! all_ready; then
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
        fi
    done
    [[ -z $digest ]] || note_nodes "${listed[@]}" "${removed[@]}"
    # kustomize puts the namespace first and what needs others after them.
    [[ $others != *'kind: '* ]] || apply "$others"
    [[ -n $configuration ]] || hurry_pods
    [[ -n $digest || -z ${listed[*]} ]] || note_nodes "${listed[@]}"
    for name in "${first[@]}"; do
        # After the mistake in its file, Kubernetes would wait for minutes before the next start.
        [[ -z $is_broken ]] || image_of[$name]=
        if is_there "$name"; then restart "$name"; else note_image "$name"; fi
    done
    if ((${#first[@]} > 0)); then wait_for_all ${well:+others_left}; fi
}

# are_up_to_date NAME...: they have the image and the Deployments that they should have.
are_up_to_date() {
    local name documents=
    for name in "$@"; do
        [[ ${image_of[$name]-} == "$image_id" ]] || return 1
        documents+=${document_of[$name]}$'---\n'
    done
    [[ -z $documents ]] || kubectl diff -f - <<<"$documents" >/dev/null 2>&1
}

# update_in_turn NAME...: each node is back before the next one goes.
update_in_turn() {
    local name
    ! are_up_to_date "$@" || return 0
    # A restart must not take away the vote that stands in for a lost node.
    ! changes_nodes || wait_for_members
    heading renewing
    for name in "$@"; do
        apply "${document_of[$name]}"
        restart "$name"
        wait_for_node "$name"
        note_image "$name"
    done
    wait_for_all
}

# Only this machine reaches the ports of its Minikube.
warn_if_open() { uses_minikube || ! is_open || warn open_cluster "$overlay"; }

heading step_check
check_tools
name_sources
find_program
follow_file
read_manifests
warn_if_open
if ! look_at_pods || ! look_at_images; then fail 3 kubernetes_silent "$(last_error)"; fi
leave_out_lost
heading step_plan
plan
heading step_build
provide_image
heading step_apply
apply_first
update_in_turn "${well[@]}"
for name in "${nodes[@]}"; do
    is_left_out "$name" || note_image "$name"
done
if [[ -n $configuration ]]; then
    apply "$configuration"
    hurry_pods
fi
if [[ -n $digest ]]; then
    wait_for_members
    stop_removed
    restart_outdated
    note_nodes "${listed[@]}"
fi
((${#listed[@]} == 0)) || note_file

printf '\n'
kubectl get pods -n "$namespace" -o wide
printf '\n'
say urls_title
urls | while read -r name url; do
    fit "$name" 20
    printf '  %s%s\n' "$fitted" "$url"
done
[[ $namespace == "${PAXOS_NAMESPACE:-paxos}" ]] || say name_namespace "$namespace"
say deploy_next
name_old_volumes
# The first warning has scrolled away by now.
warn_if_open
