# shellcheck shell=bash
# Edits the ConfigMap, and reads the controller's report.

# shellcheck disable=SC2034 # The functions that find the commands of the manual read it.
pages=(docs/operate/controller.md)

report() { kubectl get configmap paxos-controller -n paxos -o "jsonpath=$1"; }

# line NAME ID: the line of a new node, as a command of sed that adds it.
line() {
    printf '/^ *nodes:$/a\\      - {name: %s, id: %s, role: %s, host: %s, api_port: %s, %s}' \
        "$1" "$2" "${1%%[0-9]*}" "$1" "$((7000 + $2))" 'monitor_port: 8000'
}

# without NAME...: a command of sed that deletes their lines.
without() { local IFS='|' && printf '/- \\{name: (%s),/d' "$*"; }

# edit COMMAND...: edits the ConfigMap as the manual shows, with these commands of sed as the editor.
edit() {
    earlier_file=$(report '{.data.file}')
    printf '%s\n' "$@" >edit.sed
    say "$(<edit.sed)"
    KUBE_EDITOR='sed -E -i -f edit.sed' shown 'kubectl edit configmap paxos-config -n paxos' >/dev/null
    expect 'configmap/paxos-config edited'
}

# reaches STATE [TEXT]: the report on the last edit gets this state, and a reason with this text.
reaches() {
    local deadline=$((SECONDS + 400))
    until output=$(report '{.data.file} {.data.state}: {.data.reason}' 2>&1) &&
        [[ $output != "${earlier_file:-none} "* && $output == *" $1: "*"${2-}"* ]]; do
        ((SECONDS < deadline)) || fail "the state is not \"$1\" with \"${2-}\", but: $output"
        sleep 0.5
    done
    earlier_file=
    say "$output"
}

why() { paxosd_in client2 why 2>&1 || true; }
