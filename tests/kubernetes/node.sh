#!/usr/bin/env bash
# One machine of the cluster, from the inside: the first process of its namespaces. It starts the
# parts of Kubernetes, which end with it. cluster.sh calls it in a directory that is the machine's.
#
#   node.sh NUMBER TOOLS
set -euo pipefail

number=$1 tools=$2
address=198.18.77.1$number
caller=callers/kube-apiserver-etcd-client
parts=()
export HOME=/run KUBECONFIG=/run/kubeconfig
export PATH=/run/tools/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin

# part NAME COMMAND...: starts a part of Kubernetes.
part() {
    local name=$1
    shift
    "$@" >"/run/log/$name" 2>&1 &
    parts+=("$!")
}

# await URL OPTION...: until curl gets it. If a part ends meanwhile, the machine stops.
await() {
    local pid
    until curl --silent --fail --noproxy '*' --max-time 10 --output /dev/null "$@"; do
        for pid in "${parts[@]}"; do kill -0 "$pid"; done
        sleep 0.2
    done
}

# store: the nodes of paxosd on this machine. They start again only after cluster.sh has killed them.
store() {
    while true; do
        ./paxosd run --config store.yaml --name "machine$number" &
        printf '%s\n' "$!" >store.pid
        wait "$!" || [[ -e killed ]]
        while [[ -e killed ]]; do sleep 0.1; done
    done
}

# These directories are its own, whatever is there for the rest of the computer.
mkdir -p run/{tools,log,store} lib log
mount --make-rshared /
mount --bind "$tools" run/tools
mount --rbind run /run
mount --bind log /var/log
mount --bind lib /var/lib
# While images are unpacked, a sync of the disk can take longer than an election.
mount -t tmpfs store /run/store
mount -t proc proc /proc
cd /run
# The kubelet insists on some settings of the kernel, which all of this computer shares. So it gets
# files that look like them.
while IFS='=' read -r setting value; do
    printf '%s\n' "$value" >"$setting"
    mount --bind "$setting" "/proc/sys/${setting//./\/}"
done <<'SETTINGS'
vm.overcommit_memory=1
vm.panic_on_oom=0
kernel.panic=10
kernel.panic_on_oops=1
kernel.keys.root_maxkeys=1000000
kernel.keys.root_maxbytes=25000000
SETTINGS

until [[ -n $(ip address show to "$address" up) ]]; do sleep 0.05; done
ip link set lo up
sysctl -qw net.ipv4.ip_forward=1 net.bridge.bridge-nf-call-iptables=1

part containerd containerd --config containerd.toml
part store store
if ((number == 1)); then
    # The API server ends if its store does not answer soon.
    for other in 1 2 3; do
        await "https://198.18.77.1$other:6001/keys" --cacert tls/ca.crt --cert "$caller.crt" --key "$caller.key"
    done
    part apiserver kube-apiserver \
        --etcd-servers=https://198.18.77.11:6001,https://198.18.77.12:6001,https://198.18.77.13:6001 \
        --etcd-cafile=tls/ca.crt --etcd-certfile="$caller.crt" --etcd-keyfile="$caller.key" \
        --advertise-address="$address" --service-cluster-ip-range=10.96.0.0/16 \
        --tls-cert-file=server.crt --tls-private-key-file=cluster.key \
        --client-ca-file=cluster.crt --authorization-mode=RBAC \
        --kubelet-client-certificate=cluster.crt --kubelet-client-key=cluster.key \
        --kubelet-preferred-address-types=InternalIP \
        --service-account-issuer=https://kubernetes.default.svc \
        --service-account-key-file=cluster.key --service-account-signing-key-file=cluster.key
fi
await https://198.18.77.11:6443/readyz --cacert cluster.crt --cert cluster.crt --key cluster.key
if ((number == 1)); then
    part controller-manager kube-controller-manager --kubeconfig=kubeconfig \
        --bind-address=127.0.0.1 --leader-elect=false --root-ca-file=cluster.crt \
        --service-account-private-key-file=cluster.key
    part scheduler kube-scheduler --kubeconfig=kubeconfig \
        --bind-address=127.0.0.1 --leader-elect=false
    part dns coredns -conf Corefile
    # Traefik understands the annotations of ingress-nginx.
    part ingress traefik --entrypoints.web.address=:80 \
        --providers.kubernetesingressnginx --providers.kubernetesingressnginx.httpentrypoint=web
fi
part kubelet kubelet --config=kubelet.yaml --kubeconfig=kubeconfig --node-ip="$address" \
    --hostname-override="machine$number"
part proxy kube-proxy --config=proxy.yaml --hostname-override="machine$number"
# None of them ends by itself. If one does, the machine stops.
wait -n
