#!/usr/bin/env bash
# Puts paxosd on Kubernetes: builds the image where the cluster finds it, applies the manifests of
# k8s/, and waits until the pods are ready. Run again, it updates what is there.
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

image=paxos-node
tag=latest
registry=
overlay=minikube
timeout_s=180
at_once=
lost=()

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
        --at-once) at_once=yes ;;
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

with_errors_file
target=k8s
step=0

# heading KEY ARG...: the next step.
heading() {
    ((step += 1))
    printf '\n%s%s. ' "$bold" "$step"
    say "$@"
    printf '%s' "$plain"
}

# An image without a registry is for a Minikube of this machine, whose Docker we can build in.
uses_minikube() { [[ -z $registry && $overlay == minikube* ]]; }

check_tools() {
    need docker no_docker
    need kubectl no_kubectl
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
        # The image is built by the Docker inside, which Minikube 1.39 and later start only if
        # asked.
        say minikube_starts
        minikube start --driver=docker --container-runtime=docker
    fi
    # Without it only the Ingress does not work.
    minikube addons enable ingress || warn no_ingress
}

# in_its_docker COMMAND...: with Minikube, docker is the one inside of it.
in_its_docker() {
    if uses_minikube && [[ -n $minikube_docker ]]; then
        (
            eval "$minikube_docker"
            "$@"
        )
    else
        "$@"
    fi
}

# has_docker_inside: Minikube runs its pods with Docker. With containerd `docker-env` succeeds too,
# but what it leads to cannot build every image.
has_docker_inside() {
    local runtime
    runtime=$(kubectl get nodes --request-timeout=10s \
        -o 'jsonpath={.items[0].status.nodeInfo.containerRuntimeVersion}' 2>/dev/null) || runtime=
    [[ $runtime == docker://* ]]
}

build_image() {
    minikube_docker=
    if uses_minikube && has_docker_inside; then
        # It refuses where Minikube has several nodes.
        minikube_docker=$(minikube docker-env --shell bash 2>"$errors") || minikube_docker=
    fi
    say building_image "$reference"
    in_its_docker docker build -t "$reference" "$root"
    image_id=$(in_its_docker docker image inspect --format '{{.Id}}' "$reference")
    if [[ -n $registry ]]; then
        say pushing "$reference"
        docker push "$reference"
    elif uses_minikube && [[ -z $minikube_docker ]]; then
        say loading_image
        minikube image load "$reference"
    fi
}

# The manifests with our image in each of their containers.
manifests() { sed -E "s#^( *(- )?image: ).*paxos-node[^ ]*\$#\\1$reference#" <<<"$rendered"; }

# Of each Deployment of the manifests its document and its role; the volume claims; what the
# Prometheus Operator reads; the nodes' configuration; all other documents; and the image that each
# Deployment was seen to run with, as we noted at it.
declare -a nodes=() claims=()
declare -A document_of=() role_of=() image_of=()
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
        [[ -n ${document_of[$name]-} ]] || usage_error no_such_node "$name"
        left_out[$name]=yes
    done
    for name in "${lost[@]}"; do
        role=${role_of[$name]}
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
    local listing name image
    local fields='{range .items[*]}{.metadata.name} {.metadata.annotations.paxosd-image}{"\n"}{end}'
    listing=$(kubectl get deployments -n "$namespace" --request-timeout=10s \
        -o "jsonpath=$fields" 2>"$errors") || return 1
    while read -r name image; do
        [[ -z $name ]] || image_of[$name]=$image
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
    [[ ${image_of[$1]-} != "$image_id" ]] || return 0
    image_of[$1]=$image_id
    kubectl annotate -n "$namespace" "deployment/$1" "paxosd-image=$image_id" --overwrite >/dev/null
}

# is_there NAME: whether the Deployment was there before.
is_there() { [[ -n ${wanted_of[$1]-} ]]; }

# restart NAME: a pod that runs does not notice a new image under an old name.
restart() {
    is_there "$1" && [[ ${image_of[$1]-} != "$image_id" ]] || return 0
    kubectl rollout restart -n "$namespace" "deployment/$1"
}

# Whether each node is there, and ready. Then the configuration can wait for the new program.
all_ready() {
    local name
    for name in "${nodes[@]}"; do
        is_there "$name" && is_ready "$name" || return 1
    done
}

# Nodes that are ready are updated one after the other, each back before the next goes. All else
# comes first, and at once: restarting nodes that are missing or not ready takes nothing away.
apply() {
    local name
    local first=() well=()
    if ! look_at_pods || ! look_at_images || ! add_claims; then
        fail 3 kubernetes_silent "$(last_error)"
    fi
    # Without the Prometheus Operator nobody knows these kinds, and applying them would fail.
    if [[ -z $monitors ]] || knows servicemonitors.monitoring.coreos.com; then
        others+=$monitors
    else
        warn no_monitors
    fi
    # A node that restarts during the upgrade with the old program does not know new settings, so
    # the programs come first.
    if [[ -n $at_once ]] || ! all_ready; then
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
    if [[ $others == *$'kind: '* ]]; then
        # kustomize puts the namespace first and what needs others after them.
        kubectl apply -f - <<<"$others"
    fi
    for name in "${first[@]}"; do
        restart "$name"
    done
    ((${#well[@]} > 0)) || return 0
    if ((${#first[@]} > 0)); then
        heading step_wait "$timeout_s"
        wait_for_pods "$timeout_s" || {
            pods_trouble
            fail 1 others_left
        }
    fi
    heading renewing
    for name in "${well[@]}"; do
        kubectl apply -f - <<<"${document_of[$name]}"
        restart "$name"
        wait_for_pods "$timeout_s" "$name" || {
            pods_trouble
            fail 1 renew_stopped "$name" "$namespace" "$name" "$name"
        }
        note_image "$name"
    done
    [[ -z $configuration ]] || kubectl apply -f - <<<"$configuration"
}

# Only this machine reaches the ports of its Minikube.
warn_if_open() { uses_minikube || ! is_open || warn open_cluster "$overlay"; }

heading step_check
check_tools
read_manifests
warn_if_open
leave_out_lost
heading step_build
build_image
heading step_apply
apply
heading step_wait "$timeout_s"
wait_for_pods "$timeout_s" || {
    pods_trouble
    exit 1
}
for name in "${nodes[@]}"; do
    is_left_out "$name" || note_image "$name"
done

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
# The first warning has scrolled away by now.
warn_if_open
