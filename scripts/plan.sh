# shellcheck shell=bash disable=SC2034,SC2154 # The scripts share variables across files.
# Writes the manifests for config/cluster.yaml, and finds out what they change in the running cluster.
# Nothing here changes that cluster.

# The nodes of the file, and those that the edit adds, removes, gives another address, or restarts.
declare -a listed=() added=() removed=() moved=() restarted=() settings=()
# The digest of the new file. It stays empty for a new cluster.
digest=
# Set if the running ConfigMap has a mistake, so that the nodes run with an earlier file.
is_broken=
# Set if the nodes can use no part of the edit before they restart.
all_waits=
# The settings that the overlay gives to the pods. The file may be valid only with them.
declare -a pod_variables=()

# is_among WORD WORD...
is_among() { [[ " ${*:2} " == *" $1 "* ]]; }

# write_manifests OPTION...: runs `paxosd manifests` on a copy, and takes over what it has changed.
write_manifests() {
    local written file
    mkdir -p "$work/config"
    cp -- "$root/config/cluster.yaml" "$work/config/"
    cp -RL -- "$root/k8s" "$work/"
    written=$(program manifests "$@") || fail "$?" nothing_changed
    while read -r _ file; do
        [[ -z $file ]] || cp -- "$work/$file" "$root/$file"
    done <<<"$written"
}

# follow_file: updates k8s/. If the overlay has a node too, such as that of acceptor4.yaml, kustomize
# names it in its error. The base then leaves it out.
follow_file() {
    local before names twice except=()
    before=$(kubectl kustomize "$kustomization" 2>/dev/null) || before=
    # An overlay of machines has its own file.
    [[ $before != *$'\n    role: machine\n'* ]] || return 0
    mapfile -t pod_variables < <(awk '/^kind: Deployment$/ { count++ }
        name != "" && sub(/^ *value: /, "") { gsub(/^"|"$/, ""); print name "=" $0 }
        { name = count == 1 && /- name: PAXOSD__/ && !/DATA_DIR|LISTEN/ ? $3 : "" }' <<<"$before")
    write_manifests
    names=$(sed -n 's/^    app: //p' "$root"/k8s/base/0[2-5]-*.yaml | sort -u)
    until kubectl kustomize "$kustomization" >/dev/null 2>"$errors"; do
        twice=$(sed -nE 's/.*(already registered id|ID conflict)//p' "$errors" |
            tr -c 'a-z0-9-' '\n' | sed 's/-data$//' | grep -xF "$names" | sed -n 1p) || return 0
        ! is_among "$twice" "${except[@]}" || return 0
        except+=(--except "$twice")
        write_manifests "${except[@]}"
    done
}

# file_state NODE: prints `refused`, `restart` if settings wait for one, or the digest of its file.
file_state() {
    at "$1" get "$1" /metrics </dev/null 2>/dev/null | awk -F '[ "]' '
        $1 == "paxosd_config_refused" { refused = $2 }
        $1 == "paxosd_config_pending_restart" { waiting = $2 }
        $1 == "paxosd_config_info{digest=" { digest = $2 }
        END { print (refused > 0 ? "refused" : waiting > 0 ? "restart" : digest) }' || true
}

# accepts_its_file: a node runs with the present ConfigMap.
accepts_its_file() {
    local name
    for name in "${nodes[@]}"; do
        if is_there "$name" && [[ ! $(file_state "$name") =~ ^(refused)?$ ]]; then return; fi
    done
    return 1
}

# compare_files: sets the variables above from the two configurations.
compare_files() {
    local records act name code=0
    records=$(program diff running.yaml cluster.yaml --lines 2>"$errors") || code=$?
    if ((code != 0)) && { ((code != 4)) || ! accepts_its_file; }; then
        is_broken=yes code=0
        of_kubernetes configmap paxos-config '{.metadata.annotations.paxosd-file}' |
            base64 -d | gzip -d >"$work/deployed.yaml" 2>/dev/null || cp "$work"/{cluster,deployed}.yaml
        records=$(program diff deployed.yaml cluster.yaml --lines 2>"$errors") || code=$?
    fi
    if ((code != 0)); then
        wrap "$(<"$errors")" >&2
        fail "$code" nothing_changed
    fi
    while IFS=$'\t' read -r act name _; do
        case $act in
            digest) digest=$name ;;
            conflict) all_waits=yes ;;
            set) settings+=("$name") ;;
            remove) removed+=("$name") ;;
            add) added+=("$name") ;;&
            move) moved+=("$name") ;;&
            move | restart) restarted+=("$name") ;;&
            add | move | restart | keep) listed+=("$name") ;;
        esac
    done <<<"$records"
}

# find_removed: adds what an interrupted run has left to `removed`. Stops at a node that this script
# has not deployed.
find_removed() {
    local name own foreign=()
    read -ra own <<<"$(of_kubernetes configmap paxos-config '{.metadata.annotations.paxosd-nodes}')"
    for name in "${deployments[@]}"; do
        ! is_among "$name" "${listed[@]}" "${removed[@]}" || continue
        if is_among "$name" "${own[@]}" || { [[ -n $is_broken ]] &&
            grep -qE "^[^#]*host: *[\"']?$name([^a-z0-9-]|\$)" "$work/running.yaml"; }; then
            removed+=("$name")
        fi
    done
    for name in "${removed[@]}"; do
        [[ -z ${document_of[$name]-} ]] || fail 4 still_in_overlay "$name" "$overlay"
        left_out["$name"]=yes
        # Earlier releases marked only the Deployments.
        is_among "$name" "${own[@]}" "${confirmed[@]}" ||
            [[ ${#own[@]} == 0 && -n ${image_of[$name]-} ]] || foreign+=("$name")
    done
    ((${#foreign[@]} == 0)) || fail 4 added_by_hand "${foreign[*]}" "${foreign[*]/#/--remove }"
}

# check_new_node NAME: it has an empty volume and, if it needs one, a certificate.
check_new_node() {
    ! is_there "$1" || return 0
    [[ -z $(of_kubernetes persistentvolumeclaim "$1-data" '{.metadata.name}') ]] ||
        fail 4 old_volume "$1" "kubectl delete pvc -n $namespace $1-data"
    # If the manifests name the Secret once more, they make it themselves.
    if [[ $(grep -c ": $1-tls\$" <<<"$rendered") == 1 ]] &&
        [[ -z $(of_kubernetes secret "$1-tls" '{.metadata.name}') ]]; then
        fail 4 no_certificate "$1" "$1-tls"
    fi
}

# check_setting "KEY: OLD -> NEW": stops at a host or a file that no pod would find.
check_setting() {
    local key=${1%%:*} new=${1##*-> }
    case $key in
        *.host)
            [[ $new =~ ^[^.]+(\.$namespace(\.svc(\.cluster\.local)?)?)?$ ]] ||
                fail 4 foreign_host "$new" "${new%%.*}"
            ;;
        *_file) [[ $new =~ ^(/.*|not set)?$ ]] || fail 4 file_not_in_pods "$key" "$new" ;;
    esac
}

warn_of_few_acceptors() {
    local name count=0
    for name in "${listed[@]}"; do [[ ${role_of[$name]-} != acceptor ]] || count=$((count + 1)); done
    ((count >= 3 || ${#removed[@]} == 0)) || warn few_acceptors
}

changes_nodes() { ((${#added[@]} + ${#removed[@]} > 0)); }

# plan: shows what will change, and stops if that would do harm.
plan() {
    local name
    kubectl get configmap paxos-config -n "$namespace" --ignore-not-found --request-timeout=10s \
        -o 'jsonpath={.data.cluster\.yaml}' >"$work/running.yaml" 2>"$errors" ||
        fail 3 kubernetes_silent "$(last_error)"
    printf '%s' "$configuration" >"$work/cluster.yaml"
    if [[ ! -s $work/running.yaml || -z $configuration ]] || is_among machine "${role_of[@]}"; then
        say plan_new "${nodes[*]}"
        for name in "${nodes[@]}"; do
            [[ -z $configuration || ${role_of[$name]} =~ ^(machine)?$ ]] || listed+=("$name")
        done
        return
    fi
    compare_files
    find_removed
    for name in "${settings[@]}"; do check_setting "$name"; done
    for name in "${added[@]}"; do check_new_node "$name"; done
    # A node refuses a file with another port until it restarts, and the members would wait for it.
    if changes_nodes && ((${#moved[@]} > 0)); then fail 4 move_alone "${moved[*]}"; fi
    if changes_nodes && [[ -n $all_waits ]]; then fail 4 settings_alone; fi

    [[ -z $is_broken ]] || say plan_broken
    for name in "${settings[@]}"; do say plan_set "$name"; done
    ((${#added[@]} == 0)) || say plan_add "${added[*]}"
    ((${#restarted[@]} == 0)) || say plan_restart "${restarted[*]}"
    ((${#removed[@]} == 0)) || say plan_remove "${removed[*]}"
    warn_of_few_acceptors
    changes_nodes || [[ -n $is_broken${settings[*]} ]] || say plan_same
}
