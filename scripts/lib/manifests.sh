# shellcheck shell=bash disable=SC2034,SC2154 # The scripts share variables across files.
# Writes the manifests for config/cluster.yaml, and reads them with the overlay. An overlay may lie
# anywhere and name k8s/ by any path, so kustomize needs the new files in their places. They stay
# there only if the edit is accepted.

# The settings that the overlay gives to the pods. The file may be valid only with them.
declare -a pod_variables=()
# The files of k8s/ that change, and those among them that are in their places only on trial.
declare -a written=() on_trial=()

# write_manifests OPTION...: runs `paxosd manifests` on a copy, and tries what it has changed.
write_manifests() {
    local said file
    mkdir -p "$work/config"
    cp -- "$root/config/cluster.yaml" "$work/config/"
    cp -RL -- "$root/k8s" "$work/"
    [[ -d $work/before ]] || cp -RLp -- "$root/k8s" "$work/before"
    said=$(program manifests "$@") || fail "$?" nothing_changed
    while read -r _ file; do
        [[ -n $file ]] || continue
        written+=("$file") on_trial+=("$file")
        cp -- "$work/$file" "$root/$file"
    done <<<"$said"
}

put_back_manifests() {
    local file
    for file in "${on_trial[@]}"; do
        if [[ -e $work/before/${file#k8s/} ]]; then
            cp -- "$work/before/${file#k8s/}" "$root/$file"
            touch -r "$work/before/${file#k8s/}" "$root/$file" 2>/dev/null || true
        else
            rm -f -- "$root/$file"
        fi
    done
    on_trial=()
}

keep_manifests() {
    local file
    for file in "${written[@]}"; do cp -- "$work/$file" "$root/$file"; done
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

# The manifests with our image in each of their containers.
manifests() { sed -E "s#^( *(- )?image: ).*paxos-node[^ ]*\$#\\1$reference#" <<<"$rendered"; }
