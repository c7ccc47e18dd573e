# shellcheck shell=bash disable=SC2034,SC2154 # The scripts share variables across files.
# Deletes the data of volumes, or says what is left. Deleting a claim is not enough: its class may
# retain the volume. And a Minikube that has restarted keeps the directory, and gives it to the next
# claim of that name.

# For each volume that was claimed in the namespace: name|claim|phase|reclaim policy|directory.
declare -a volumes=()
# Set if Kubernetes does not list them, if data is left, and if a new claim would get that data.
are_volumes_hidden='' is_data_left='' would_data_return=''

look_at_volumes() {
    local listing fields='{range .items[*]}{.spec.claimRef.namespace}|{.metadata.name}'
    fields+='|{.spec.claimRef.name}|{.status.phase}|{.spec.persistentVolumeReclaimPolicy}'
    fields+='|{.spec.hostPath.path}{.spec.local.path}{"\n"}{end}'
    listing=$(kubectl get persistentvolumes --request-timeout=10s -o "jsonpath=$fields" 2>/dev/null) ||
        are_volumes_hidden=yes
    mapfile -t volumes < <(sed -n "s/^$namespace|//p" <<<"$listing")
}

# claims_of OPTION...: the names of the claims that these options of kubectl select.
claims_of() {
    kubectl get persistentvolumeclaims -n "$namespace" --request-timeout=10s -o name "$@" |
        sed 's#.*/##'
}

has_claim() { [[ -n $(of_kubernetes persistentvolumeclaim "$1-data" '{.metadata.name}') ]]; }

minikube_directory() { printf '/tmp/hostpath-provisioner/%s/%s' "$namespace" "$1"; }

# is_abandoned CLAIM: it is deleted, and Minikube still has its directory.
is_abandoned() {
    [[ "${volumes[*]} " == *"|$(minikube_directory "$1") "* && ${volumes[*]} != *"|$1|Bound|"* ]]
}

abandoned_claims() {
    local volume claim
    for volume in "${volumes[@]}"; do
        IFS='|' read -r _ claim _ <<<"$volume"
        ! is_abandoned "$claim" || printf '%s\n' "$claim"
    done
}

# deleting_command [NAME...]: deletes the data of these nodes, or of all.
deleting_command() {
    [[ $namespace == "${PAXOS_NAMESPACE:-paxos}" ]] || printf 'PAXOS_NAMESPACE=%s ' "$namespace"
    printf './cleanup-paxos-k8s.sh'
    if (($# == 0)); then printf ' --data'; else printf ' --data-of %s' "$@"; fi
}

# delete_in_minikube DIRECTORY...: on each of its machines, because a pod may have run on any.
delete_in_minikube() {
    local machine machines
    on_minikube && has minikube || return 1
    machines=$(kubectl get nodes --request-timeout=10s -o 'jsonpath={.items[*].metadata.name}') ||
        return 1
    for machine in ${machines:-minikube}; do
        minikube ssh --profile minikube --node "$machine" -- sudo rm -rf "$@" </dev/null || return 1
    done
}

# volumes_of CLAIM...: their lines of `volumes`.
volumes_of() {
    local volume claim
    for volume in "${volumes[@]}"; do
        IFS='|' read -r _ claim _ <<<"$volume"
        ! is_among "$claim" "$@" || printf '%s\n' "$volume"
    done
}

# delete_directories CLAIM...: those of Minikube, unless somebody has asked to retain them.
delete_directories() {
    local name claim directory names=() directories=()
    while IFS='|' read -r name claim _ _ directory; do
        if [[ $directory == "$(minikube_directory "$claim")" && $(volumes_of "$claim") != *'|Retain|'* ]]; then
            names+=("$name") directories+=("$directory")
        fi
    done < <(volumes_of "$@")
    if ((${#names[@]} > 0)) && delete_in_minikube "${directories[@]}"; then
        kubectl delete persistentvolumes "${names[@]}" --ignore-not-found --timeout=120s
    fi
}

# name_data_left CLAIM...: after their provisioner has had some time.
name_data_left() {
    local name claim directory until=$((SECONDS + 10))
    while look_at_volumes && [[ $(volumes_of "$@") == *'|Delete|'* ]] && ((SECONDS < until)); do
        sleep 1
    done
    while IFS='|' read -r name claim _ _ directory; do
        [[ -n $is_data_left ]] || say data_left
        is_data_left=yes
        printf '  %s: %s\n' "$claim" "$name"
        [[ -z $directory ]] || printf '    %s\n' "$(safe "$directory")"
        ! is_abandoned "$claim" || would_data_return=yes
    done < <(volumes_of "$@")
    [[ -z $would_data_return ]] || warn data_would_return
    [[ -z $are_volumes_hidden ]] || { warn volumes_hidden && is_data_left=yes; }
}

# delete_volumes CLAIM...: no pod may use them.
delete_volumes() {
    look_at_volumes
    kubectl delete persistentvolumeclaims "$@" -n "$namespace" --ignore-not-found --timeout=120s
    delete_directories "$@"
    name_data_left "$@"
}
