# shellcheck shell=bash
# Reads the commands that the documents show.

# pages: the documents, in the order in which somebody reads them.
pages() {
    printf '%s\n' README.md README.pt-BR.md CONTRIBUTING.md \
        docs/{start,use,operate,reference,internals,pt-BR}/*.md
}

# blocks PAGE: its blocks of commands, with a record separator after each.
blocks() {
    awk '/^ *```/ {
        if (is_shell) printf "\036"
        is_shell = !inside && /```bash$/
        inside = !inside
        next
    }
    is_shell { sub(/^ +/, ""); print }' "$1"
}

# split BLOCK: sets `commands` to its commands, each complete, however many lines it has.
split() {
    local line command=
    commands=()
    while IFS= read -r line; do
        command+=${command:+$'\n'}$line
        if [[ $line != *\\ ]] && bash -n <<<"$command" 2>/dev/null; then
            commands+=("$command")
            command=
        fi
    done <<<"$1"
    [[ -z $command ]]
}

# is_for_kubernetes COMMAND: it needs a Kubernetes.
is_for_kubernetes() { [[ $1 =~ (^|[^a-z-])(kubectl|minikube)' ' || $1 == ./*-paxos-k8s.sh* ]]; }
