# shellcheck shell=bash disable=SC2034,SC2154 # The scripts share variables across files.
# Records the overlay and the image in the cluster, and uses them where a later run names none.

# What the command line says, and what the cluster says: overlay, registry, image and tag.
declare -A given=() recorded=()

record_options() {
    local name=$overlay
    # A directory in the repository has the same name in every clone.
    if [[ $name == */* ]]; then
        name=$(cd -- "$kustomization" && pwd)
        [[ $name != "$root"/* ]] || name=.${name#"$root"}
    fi
    note paxosd-options "$registry|$image|$tag|$name"
    note paxosd-earlier "$earlier_options"
}

# read_record: sets `recorded`. Fails if Kubernetes does not answer.
read_record() {
    local text
    recorded=()
    text=$(kubectl get configmap paxos-config -n "$namespace" --ignore-not-found \
        --request-timeout=10s -o 'jsonpath={.metadata.annotations.paxosd-options}' 2>"$errors") ||
        return 1
    if [[ $text =~ ^([^|]*)\|([^|]+)\|([^|]+)\|(.+)$ ]]; then
        recorded[overlay]=${BASH_REMATCH[4]}
        [[ ${recorded[overlay]} != ./* ]] || recorded[overlay]=$root${recorded[overlay]#.}
    else
        # Without a record, the name of an image tells its registry.
        text=$(of_nodes '{.spec.template.spec.containers[0].image}' | sed -n 1p)
        [[ $text =~ ^([^/]*[.:].*)/([^/:@]+):([^/:]+)$ || $text =~ ^(/?)([^:@]+):([^/:]+)$ ]] ||
            return 0
    fi
    recorded+=([registry]=${BASH_REMATCH[1]} [image]=${BASH_REMATCH[2]} [tag]=${BASH_REMATCH[3]})
}

# looks_secured: the nodes use the Secrets of k8s/tls, or did so before the cleanup kept their data.
looks_secured() {
    local secrets
    secrets=$(of_nodes '{.metadata.name} {.spec.template.spec.volumes[*].secret.secretName}')
    [[ -n $secrets ]] || secrets=$(packed_note_of paxosd-pods) || true
    # Earlier releases kept no note.
    [[ -n $secrets ]] || secrets=$(of_kubernetes secret paxos-access '{.metadata.name}')
    [[ $secrets == *paxos-access* ]]
}

choose_overlay() {
    overlay=${given[overlay]-${recorded[overlay]-minikube}}
    [[ -z ${given[overlay]-} ]] || return 0
    if [[ -z ${recorded[overlay]-}${given[registry]-} && -n ${recorded[registry]-} ]]; then
        on_minikube || fail 4 no_record "$(context)"
    fi
    find_overlay "$overlay" no_recorded_overlay
    if [[ $overlay == minikube ]] && looks_secured &&
        [[ $(kubectl kustomize "$kustomization" 2>/dev/null) != *paxos-access* ]]; then
        overlay=minikube-tls
        find_overlay "$overlay"
    fi
}

# recalls_image: whoever asks for an overlay of Minikube does not mean another cluster's registry.
recalls_image() {
    [[ -n ${recorded[registry]-} && -z ${given[registry]+yes} ]] || return 1
    [[ ${given[image]-} != "${recorded[registry]}"/* ]] || return 1
    [[ $overlay != minikube* || $overlay == "${recorded[overlay]-}" ]] || on_minikube
}

# choose_image: sets `registry`, `image`, `tag`, and the `reference` that they make.
choose_image() {
    registry='' image=paxos-node tag=latest
    ! recalls_image || registry=${recorded[registry]} image=${recorded[image]} tag=${recorded[tag]}
    registry=${given[registry]-$registry} image=${given[image]-$image} tag=${given[tag]-$tag}
    registry=${registry%/}
    [[ $image =~ ^[a-z0-9][a-z0-9._/-]*$ ]] || usage_error bad_image "$image"
    [[ $tag =~ ^[A-Za-z0-9_][A-Za-z0-9._-]*$ ]] || usage_error bad_image "$tag"
    [[ $registry =~ ^([A-Za-z0-9.:/_-]*)$ ]] || usage_error bad_image "$registry"
    reference=${registry:+$registry/}$image:$tag
}

# find_namespace: that of the named overlay, or else of the default one, has the record.
find_namespace() {
    local found
    [[ -n ${given[overlay]-} || -z ${PAXOS_NAMESPACE:-} ]] || return 0
    kustomization=${kustomization:-$here/k8s/overlays/minikube}
    found=$({ kubectl kustomize "$kustomization" 2>/dev/null || true; printf -- '\n---\n'; } |
        node_namespaces | sed -n 1p)
    [[ ${found:--} == - ]] || namespace=$found
}

say_recalled() {
    [[ -n ${given[overlay]-} || $overlay == minikube ]] || say recalled_overlay "$overlay"
    ! recalls_image || say recalled_image "$reference" "$(context)"
}

# find_earlier_options: those from before this run, and from before any that has not finished.
find_earlier_options() {
    local was=${recorded[overlay]-minikube}
    earlier_options=$(note_of paxosd-earlier)
    [[ -z $earlier_options ]] || return 0
    if [[ -z ${recorded[overlay]-} && $overlay != minikube* ]]; then
        was=$overlay
    elif [[ -z ${recorded[overlay]-} ]] && looks_secured; then
        was=minikube-tls
    fi
    earlier_options=$(
        printf -- '--overlay %q' "$was"
        [[ -z ${recorded[registry]-}$registry ]] || printf ' --registry %q' "${recorded[registry]-}"
        [[ ${recorded[image]-paxos-node} == paxos-node ]] || printf ' --image %q' "${recorded[image]}"
        [[ ${recorded[tag]-latest} == latest ]] || printf ' --tag %q' "${recorded[tag]}"
    )
}
