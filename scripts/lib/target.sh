# shellcheck shell=bash disable=SC2034,SC2154 # The scripts share variables across files.
# Finds the cluster and runs paxosd there: on this machine (local), in pods (k8s), or in containers
# of Compose (compose). In pods and containers it runs the paxosd beside a node, so this machine
# needs only kubectl or docker, and they need no shell and no curl.

data=${PAXOSD_DATA:-$here/data}
builds=${CARGO_TARGET_DIR:-$here/target}${CARGO_BUILD_TARGET:+/$CARGO_BUILD_TARGET}
inside=/usr/local/bin/paxosd
target=
# How the URLs of the nodes begin. A survey finds out.
scheme=http
# For each node, the Compose service or the Deployment in which it runs. A survey finds out.
declare -A runs_in=()

# How long a node may take to answer. A connection to a node that vanished would hang for ever.
patience_s=30

# choose_target [NAME]: sets `target` to NAME, or else to the first cluster that is found.
choose_target() {
    target=${1:-${PAXOS_TARGET:-}}
    case $target in
        local) find_binary || fail 1 no_binary ;;
        k8s) need kubectl no_kubectl ;;
        compose) need docker no_docker ;;
        '') discover_target || fail 3 no_target ;;
        *) usage_error bad_target "$target" ;;
    esac
    [[ $target != compose ]] || choose_project
}

# choose_project: keeps to one project of Compose, because others have services of the same names.
choose_project() {
    local project
    read -r _ _ project _ < <(containers) || true
    COMPOSE_PROJECT_NAME=${COMPOSE_PROJECT_NAME:-$project}
}

# discover_target: looks for a cluster on this machine first, then on Kubernetes, then on Compose.
discover_target() {
    if find_binary && { [[ -n ${PAXOSD_CONFIG:-}${PAXOSD_ENDPOINTS:-} ]] || local_runs; }; then
        target=local
    elif namespace_is_there; then
        target=k8s
    elif has docker && [[ -n $(containers) ]]; then
        target=compose
    else
        return 1
    fi
}

# newest_build: the binary of ./run.sh or that of ./run.sh --quick, whichever is newer.
newest_build() {
    local profile=release
    [[ ! $builds/debug/paxosd -nt $builds/release/paxosd ]] || profile=debug
    printf '%s' "$builds/$profile/paxosd"
}

find_binary() {
    local built
    built=$(newest_build)
    if [[ -n ${PAXOSD_BIN:-} ]]; then
        bin=$PAXOSD_BIN
    elif [[ -x $built ]]; then
        bin=$built
    else
        bin=$(command -v paxosd) || return 1
    fi
    [[ -x $bin ]]
}

local_runs() { "$bin" dev status --data "$data" >/dev/null 2>&1; }

namespace_is_there() {
    has kubectl &&
        kubectl get namespace "$namespace" --request-timeout=3s -o name >/dev/null 2>&1
}

# knows KIND: whether Kubernetes has a definition of a custom kind, such as
# servicemonitors.monitoring.coreos.com.
knows() {
    local kinds
    # It may report errors of other groups and still list this one.
    kinds=$(kubectl api-resources --api-group="${1#*.}" --request-timeout=10s -o name \
        2>/dev/null) || true
    [[ $'\n'$kinds$'\n' == *$'\n'"$1"$'\n'* ]]
}

# containers: the running containers of paxosd on Compose, one per line: service, id, project, and
# the Compose files with commas between them. They are found by a label, because the image may have
# any name.
containers() {
    local format='{{.Label "com.docker.compose.service"}} {{.ID}}'
    format+=' {{.Label "com.docker.compose.project"}}'
    format+=' {{.Label "com.docker.compose.project.config_files"}}'
    local filter=(--filter label=com.docker.compose.service)
    filter+=(--filter label=org.opencontainers.image.title=paxosd)
    [[ -z ${COMPOSE_PROJECT_NAME:-} ]] ||
        filter+=(--filter "label=com.docker.compose.project=$COMPOSE_PROJECT_NAME")
    docker ps "${filter[@]}" --format "$format" 2>/dev/null
}

# locate_node NODE URL: records where a node runs, given its URL as the container `gate` sees it. If that
# container is named after a node, each node has a container of its own name. Otherwise the
# containers are machines with several nodes, and the host in the URL names the machine. A loopback
# address means the container `gate` itself.
locate_node() {
    local host=${2#*://}
    host=${host%:*}
    if [[ $target == local ]] || is_among "$gate" "${nodes[@]}"; then
        runs_in[$1]=$1
        return
    fi
    case $host in
        127.* | localhost | '[::1]') runs_in[$1]=$gate ;;
        [a-zA-Z]*) runs_in[$1]=${host%%.*} ;;
        *) runs_in[$1]=$1 ;;
    esac
}

# place_of NAME: the Compose service or the Deployment of a node. Any other name is one already.
place_of() { printf '%s' "${runs_in[$1]:-$1}"; }

# container_of NAME: the id of the container of a node or service; nothing if it does not run.
container_of() {
    local service id place
    place=$(place_of "$1")
    while read -r service id _; do
        [[ $service != "$place" ]] || printf '%s' "$id"
    done < <(containers)
}

# at NODE VERB ARG...: runs paxosd beside NODE. It reads our standard input.
at() {
    local node=$1 container
    shift
    case $target in
        local) at_local "$@" ;;
        k8s)
            timeout --foreground "$patience_s" \
                kubectl exec -i -n "$namespace" --pod-running-timeout=2s \
                "deploy/$(place_of "$node")" -- "$inside" "$@"
            ;;
        compose)
            container=$(container_of "$node")
            if [[ -z $container ]]; then
                say node_not_there "$node" >&2
                return 1
            fi
            timeout --foreground "$patience_s" docker exec -i "$container" "$inside" "$@"
            ;;
    esac
}

# at_local VERB ARG...: runs paxosd on this machine, with the configuration of the local cluster
# unless the environment names another cluster.
at_local() {
    if [[ -z ${PAXOSD_CONFIG:-}${PAXOSD_ENDPOINTS:-} && -f $data/cluster.dev.yaml ]]; then
        PAXOSD_CONFIG=$data/cluster.dev.yaml "$bin" "$@"
    else
        "$bin" "$@"
    fi
}

# anywhere VERB ARG...: runs paxosd beside any node that is there, and sets `answer` to what it
# prints. Any node will do, so the one that answered last is tried first, and then all others.
gate=
anywhere() {
    local node code
    local tried=" "
    for node in $gate $(candidates); do
        [[ $tried != *" $node "* ]] || continue
        tried+="$node "
        answer=$(at "$node" "$@" </dev/null 2>"$errors") && code=0 || code=$?
        # These are the exit codes of kubectl and docker when they fail. All others are answers of
        # paxosd.
        case $code in
            1 | 12[4-7] | 137) continue ;;
        esac
        gate=$node
        return "$code"
    done
    answer=
    return 1
}

available='{range .items[?(@.status.availableReplicas>0)]}{.metadata.name}{"\n"}{end}'

# candidates: the nodes beside which paxosd can run.
candidates() {
    case $target in
        local) printf 'here\n' ;;
        k8s)
            kubectl get deployments -n "$namespace" --request-timeout=5s \
                -o "jsonpath=$available" 2>"$errors"
            ;;
        compose) containers | cut -d' ' -f1 ;;
    esac
}

# last_error: the last error of kubectl, docker or paxosd, in one line and without its hints.
last_error() {
    local line=
    # kubectl also prints the exit code, which says nothing more.
    line=$(grep -vE '^(command terminated with exit code|  hint: |    )' "$errors" | tail -n 1) ||
        line=
    line=${line#paxosd: }
    safe "${line#"${line%%[! ]*}"}"
}

# with_errors_file: creates a file for standard error, which is deleted at the end. Scripts that ask
# nodes call this once.
with_errors_file() {
    errors=$(mktemp)
    trap 'rm -f -- "$errors"' EXIT
}

# advice NODE: how to start a missing node again.
advice() {
    case $target in
        local) say hint_start "./run.sh start $1" ;;
        k8s) pod_advice "$(place_of "$1")" ;;
        compose) say hint_start "$(compose_command) up -d $(place_of "$1")" ;;
    esac
}

# compose_command: the command that manages the running containers, with the files that made them.
compose_command() {
    local files
    if docker compose version >/dev/null 2>&1; then
        printf 'docker compose'
    else
        printf 'docker-compose'
    fi
    read -r _ _ _ files < <(containers) || true
    # Compose finds compose.yaml by itself.
    [[ -n $files && ($files == *,* || ${files##*/} != compose.yaml) ]] || return 0
    local -a names
    IFS=, read -ra names <<<"$files"
    printf ' -f %q' "${names[@]#"$PWD"/}"
}

# urls: the URLs of the nodes, as they can be reached from here. Each line has a name and a URL.
# Health checks never need TLS.
urls() {
    case $target in
        local) survey_urls ;;
        k8s) k8s_urls ;;
        compose) compose_urls ;;
    esac
}

# show_urls: with a title, for people.
show_urls() {
    local name url
    say urls_title
    while read -r name url; do
        fit "$name" 20
        printf '  %s%s\n' "$fitted" "$url"
    done < <(urls)
    # Minikube's handbook says that its address cannot be reached there with the Docker driver.
    if [[ $OSTYPE == darwin* || -n ${WSL_DISTRO_NAME:-} ]] && on_minikube; then
        say needs_tunnel "$namespace" "$scheme"
    fi
}

compose_urls() {
    local service id inside_port where
    while read -r service id _; do
        while read -r inside_port _ where; do
            published_url "$service" "${inside_port%/*}" "$where"
        done < <(docker port "$id" 2>/dev/null)
    done < <(containers) | sort -s -k 1,1
}

# published_url SERVICE PORT ADDRESS: a line of `urls` for a port that is published at ADDRESS. The
# line names the node that listens on the port, or else the service.
published_url() {
    local name owner=$1
    for name in "${nodes[@]}"; do
        [[ ${runs_in[$name]} == "$1" ]] || continue
        if [[ ${monitor_of[$name]} == *":$2" ]]; then
            printf '%s http://%s/health\n' "$name" "$3"
            return
        fi
        [[ ${api_of[$name]} != *":$2" ]] || owner=$name
    done
    printf '%s %s://%s\n' "$owner" "$scheme" "$3"
}

k8s_urls() {
    local ip service ports port
    ip=$(node_address)
    while read -r service ports; do
        for port in $ports; do
            case $port in
                monitor:*) printf '%s http://%s:%s/health\n' "$service" "$ip" "${port#*:}" ;;
                *) printf '%s %s://%s:%s\n' "$service" "$scheme" "$ip" "${port#*:}" ;;
            esac
        done
    done < <(kubectl get services -n "$namespace" --request-timeout=5s -o "jsonpath=$node_ports")
}

node_ports='{range .items[?(@.spec.type=="NodePort")]}{.metadata.name}'
node_ports+='{range .spec.ports[*]} {.name}:{.nodePort}{end}{"\n"}{end}'

context() { kubectl config current-context 2>/dev/null; }

on_minikube() { [[ $(context) == minikube ]]; }

node_address() {
    local ip=
    if on_minikube && has minikube; then
        ip=$(minikube ip 2>/dev/null) || ip=
    fi
    [[ -n $ip ]] || ip=$(kubectl get nodes --request-timeout=5s -o \
        'jsonpath={.items[0].status.addresses[?(@.type=="InternalIP")].address}' 2>/dev/null) || ip=
    printf '%s' "${ip:-NODE}"
}

# is_local_node NODE: the surveyed node is one of the cluster whose logs are in `data`. The
# environment may name another cluster, and containers may have the same names and ports.
is_local_node() {
    local own=$data/cluster.dev.yaml address
    [[ ${state_of[$1]} != other_cluster ]] || return 1
    if [[ -z ${PAXOSD_ENDPOINTS:-} && ${PAXOSD_CONFIG:-$own} -ef $own ]]; then
        [[ ${state_of[$1]} == down ]] || local_runs
        return
    fi
    address=$(awk -v name="$1" '$1 == "-" { is_it = $2 == "name:" && $3 == name }
        is_it && $1 == "host:" { host = $2 }
        is_it && $1 == "api_port:" { print host ":" $2 }' "$own" 2>/dev/null) || return 1
    [[ ${api_of[$1]#*://} == "$address" ]] && local_runs
}

# node_log NODE N: the last N lines of its log. The nodes of a machine share one log.
node_log() {
    local container
    case $target in
        local)
            if is_local_node "$1"; then
                tail -n "$2" -- "$data/logs/$1.log"
            else
                say log_elsewhere "$1"
            fi
            ;;
        k8s)
            timeout --foreground "$patience_s" \
                kubectl logs -n "$namespace" "deploy/$(place_of "$1")" --tail="$2" \
                --request-timeout=5s
            ;;
        compose)
            container=$(container_of "$1")
            if [[ -z $container ]]; then
                say node_not_there "$1"
            else
                docker logs --tail "$2" "$container" 2>&1
            fi
            ;;
    esac
}

# of_kubernetes KIND NAME JSONPATH: one field of an object; nothing if it does not exist.
of_kubernetes() {
    kubectl get "$1" "$2" -n "$namespace" --request-timeout=5s -o "jsonpath=$3" 2>/dev/null || true
}

# deleted_claims: the volume claims of nodes that only their pods keep alive.
deleted_claims() {
    kubectl get persistentvolumeclaims -n "$namespace" -l role --request-timeout=10s \
        -o 'jsonpath={.items[?(@.metadata.deletionTimestamp)].metadata.name}'
}
