#!/usr/bin/env bash
# A real Kubernetes on this computer, without an image registry. Each of its machines is a process
# with its own namespaces: when that process ends, all that it has started and mounted is gone too.
# Kubernetes keeps its state in a paxosd that runs on the same machines, outside of the pods.
set -euo pipefail

here=$(cd -- "$(dirname -- "${BASH_SOURCE[0]}")" && pwd)
machines=(1 2 3)
# The name of the link to the cluster, and of its control groups.
name=paxosd-k8s
# The common name in the API server's certificate for the store.
caller=kube-apiserver-etcd-client

usage() {
    cat <<TEXT
Usage: tests/kubernetes/cluster.sh COMMAND

start            start a cluster with ${#machines[@]} machines
load IMAGE...    copy images from Docker to all machines
store VERB...    call paxosd for the store of Kubernetes, for example: store status
kill-leader      kill the store's process on the machine of its leader, and print the leader's name
revive           start the killed process again
stop             stop the cluster and delete it
missing          say what this computer lacks, if it lacks something

PAXOSD_BIN is the program of the store; the default is the release build.
To use the cluster: export KUBECONFIG=target/kubernetes/cluster/kubeconfig
TEXT
}

fail() {
    printf 'cluster.sh: %s\n' "$1" >&2
    exit 1
}

missing() {
    local tool
    [[ $(id -u) == 0 ]] || printf 'it needs root. '
    for tool in cc containerd ctr curl docker ip iptables micromamba nsenter openssl runc; do
        command -v "$tool" >/dev/null || printf '%s is not installed. ' "$tool"
    done
    docker info >/dev/null 2>&1 || printf 'no Docker engine answers. '
    [[ -d /sys/fs/cgroup/memory ]] || printf 'it was written for control groups of version 1. '
}

# configure: one key for the server, its callers and the accounts of pods, and a file for kubectl.
configure() {
    mkdir "$state"
    openssl req -x509 -newkey rsa:2048 -nodes -days 2 -subj /O=system:masters/CN=cluster \
        -keyout "$state/cluster.key" -out "$state/cluster.crt" 2>/dev/null
    # As in other clusters, the server does not show the certificate of the CA. rustls refuses that.
    openssl req -x509 -key "$state/cluster.key" -days 2 -subj /CN=kube-apiserver \
        -CA "$state/cluster.crt" -CAkey "$state/cluster.key" -addext basicConstraints=CA:FALSE \
        -addext 'subjectAltName=IP:198.18.77.11,IP:10.96.0.1' -out "$state/server.crt"
    cat >"$state/kubeconfig" <<YAML
apiVersion: v1
kind: Config
clusters:
  - name: minikube
    cluster: {server: "https://198.18.77.11:6443", certificate-authority: cluster.crt}
users:
  - name: minikube
    user: {client-certificate: cluster.crt, client-key: cluster.key}
contexts:
  - name: minikube
    context: {cluster: minikube, user: minikube}
current-context: minikube
YAML
}

# configure_store: its program, and the certificates of its nodes and of the API server.
configure_store() {
    local program=${PAXOSD_BIN:-$here/../../target/release/paxosd}
    cp -- "$program" "$state/paxosd"
    "$state/paxosd" certs "$state/tls" --config "$here/etc/store.yaml" >/dev/null
    "$state/paxosd" certs "$state/callers" --config "$here/etc/store.yaml" --caller "$caller" >/dev/null
}

# start_machine NUMBER: it waits for its network.
start_machine() {
    local group
    mkdir -p "$state/$1/run/cni"
    cd -- "$state/$1"
    cp -r "$here"/etc/* "$state"/{cluster.crt,cluster.key,server.crt,kubeconfig,tls,callers} run/
    ln "$state/paxosd" run/
    sed -i "s/NUMBER/$1/" run/{kubelet.yaml,pods.conflist}
    mv run/pods.conflist run/cni/
    for group in /sys/fs/cgroup/*/; do
        # Version 2 beside version 1 has no controllers for us.
        [[ -e $group/cgroup.controllers ]] || mkdir -p "$group/$name/$1"
    done
    setsid unshare --net --mount --pid --ipc --uts --fork "$here/node.sh" "$1" "$tools" \
        </dev/null >output 2>&1 &
    until pgrep --parent "$!" >pid; do
        kill -0 "$!" 2>/dev/null || fail "$(<output)"
        sleep 0.02
    done
}

# on MACHINE COMMAND...: in its network, with the files of this computer.
on() { nsenter --target "$(<"$state/$1/pid")" --net "${@:2}"; }

# connect: a bridge on the first machine, with the other machines and this computer.
connect() {
    local machine other
    on 1 ip link add machines type bridge
    ip link add "$name" type veth peer name computer netns "$(<"$state/1/pid")"
    ip address add 198.18.77.1/24 dev "$name"
    ip link set "$name" up
    # When the cluster is gone, what is sent to it must not go anywhere else.
    ip route replace unreachable 198.18.77.0/24 metric 1000
    on 1 ip link set computer master machines up
    for machine in "${machines[@]:1}"; do
        on 1 ip link add "machine$machine" type veth \
            peer name machines netns "$(<"$state/$machine/pid")"
        on 1 ip link set "machine$machine" master machines up
    done
    for machine in "${machines[@]}"; do
        on "$machine" ip address add "198.18.77.1$machine/24" dev machines
        on "$machine" ip link set machines up
        for other in "${machines[@]}"; do
            [[ $other == "$machine" ]] ||
                on "$machine" ip route add "10.244.$other.0/24" via "198.18.77.1$other"
        done
    done
}

# volumes: prints objects for empty directories, which pods can claim. The last ones are of the class
# that the production overlay asks for.
volumes() {
    local machine volume class mode
    for machine in "${machines[@]}"; do
        for volume in {1..20}; do
            class=standard mode=ReadWriteOnce
            ((volume <= 15)) || class=paxos mode=ReadWriteOncePod
            mkdir -p "$state/$machine/run/volumes/$volume"
            cat <<YAML
apiVersion: v1
kind: PersistentVolume
metadata: {name: machine$machine-$volume}
spec:
  storageClassName: $class
  capacity: {storage: 6Gi}
  accessModes: [$mode]
  local: {path: /run/volumes/$volume}
  nodeAffinity:
    required:
      nodeSelectorTerms:
        - matchExpressions:
            - {key: kubernetes.io/hostname, operator: In, values: [machine$machine]}
---
YAML
        done
    done
}

load() {
    local machine
    docker save --output "$state/images" "$@"
    for machine in "${machines[@]}"; do
        nsenter --target "$(<"$state/$machine/pid")" --mount \
            ctr --namespace k8s.io images import - <"$state/images" >/dev/null
    done
    rm -- "$state/images"
}

# store VERB ARGUMENT...: with the certificate of the API server.
store() {
    env -u PAXOSD_TOKEN PAXOSD_CA_FILE="$state/tls/ca.crt" \
        PAXOSD_CERT_FILE="$state/callers/$caller.crt" PAXOSD_KEY_FILE="$state/callers/$caller.key" \
        PAXOSD_ENDPOINTS=https://198.18.77.11:6001,https://198.18.77.12:6001,https://198.18.77.13:6001 \
        "$state/paxosd" "$@"
}

# kill_leader: node.sh waits while the file `killed` exists.
kill_leader() {
    local leader machine deadline=$((SECONDS + 60))
    until leader=$(store status --output json | jq -er .leader.name); do
        ((SECONDS < deadline)) || fail 'the store has no leader'
        sleep 0.2
    done
    machine=$state/${leader#proposer}
    touch "$machine/run/killed"
    nsenter --target "$(<"$machine/pid")" --pid bash -c "kill -9 $(<"$machine/run/store.pid")"
    printf '%s\n' "$leader"
}

start() {
    local machine
    [[ ! -e $state ]] || fail "there is a cluster already; cluster.sh stop deletes it"
    configure
    configure_store
    for machine in "${machines[@]}"; do
        (start_machine "$machine")
    done
    connect
    # What keeps the namespaces of a pod.
    docker image inspect paxosd-test-pause >/dev/null 2>&1 || {
        cc -static -Os -s -o "$state/pause" "$here/pause.c"
        tar -C "$state" -c pause |
            docker import --change 'ENTRYPOINT ["/pause"]' - paxosd-test-pause >/dev/null
    }
    export KUBECONFIG=$state/kubeconfig
    until kubectl get --raw /readyz >/dev/null 2>&1; do
        for machine in "${machines[@]}"; do
            kill -0 "$(<"$state/$machine/pid")" ||
                fail "$(tail -n 3 "$state/$machine"/{output,run/log/*})"
        done
        sleep 0.5
    done
    load paxosd-test-pause
    volumes | kubectl apply -f "$here/etc/objects.yaml" -f - >/dev/null
    kubectl wait --for=create "${machines[@]/#/node/machine}" --timeout=1m >/dev/null
    kubectl wait --for=condition=Ready node --all --timeout=1m
}

stop() {
    local file pid error deadline=$((SECONDS + 60))
    for file in "$state"/*/pid; do
        [[ -s $file ]] || continue
        pid=$(<"$file")
        # If this computer has crashed meanwhile, the number may belong to another process.
        while grep -qsF "$here/node.sh" "/proc/$pid/cmdline"; do
            kill -9 "$pid"
            sleep 0.05
        done
    done
    ip route del unreachable 198.18.77.0/24 metric 1000 2>/dev/null || true
    # On a busy computer, the processes of the pods end a while after their machine.
    until error=$(find /sys/fs/cgroup -depth -type d -path "*/$name*" -exec rmdir {} + 2>&1); do
        ((SECONDS < deadline)) || fail "$error"
        sleep 0.2
    done
    rm -rf -- "$state"
}

if [[ ${1:-} == missing ]]; then
    missing
    exit
fi
tools=$("$here/tools.sh")
state=$tools/cluster
PATH=$tools/bin:$PATH
case ${1:-} in
    start) start ;;
    load) load "${@:2}" ;;
    store) store "${@:2}" ;;
    kill-leader) kill_leader ;;
    revive) rm -- "$state"/*/run/killed ;;
    stop) stop ;;
    -h | --help) usage ;;
    *)
        usage >&2
        exit 2
        ;;
esac
