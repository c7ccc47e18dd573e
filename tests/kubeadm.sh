#!/usr/bin/env bash
# Runs paxosd with the flags, certificates and probes of kubeadm's manifest for etcd, and the API
# server on it. Then that data grows to three machines, as docs/operate/etcd-flags.md says.
# Needs root. All runs in namespaces of its own, and ends with this script.
set -euo pipefail

cd -- "$(dirname -- "${BASH_SOURCE[0]}")/.."
if (($$ != 1)); then
    PATH=$(tests/kubernetes/tools.sh)/bin:$PATH \
        exec unshare --net --pid --mount-proc --kill-child tests/kubeadm.sh
fi

program=$(realpath "${PAXOSD_BIN:-target/debug/paxosd}")
work=$(mktemp -d)
trap '(($? == 0)) || tail -n 15 "$work"/*.log; jobs -p | xargs -r kill -9; wait; rm -rf "$work"' EXIT
cd "$work"
mkdir bin
ln -s "$program" bin/etcd
ln -s "$program" bin/paxosd
export PATH=$work/bin:$PATH KUBECONFIG=$work/cp1/etc/kubernetes/super-admin.conf no_proxy='*'

# soon COMMAND...: repeats it until it succeeds.
soon() {
    local end=$((SECONDS + 180))
    until "$@" >last.log 2>&1; do
        ((SECONDS < end)) || return 1
        sleep 0.5
    done
}

# phase NUMBER PHASE...: runs a phase of `kubeadm init` in the directory of a machine.
phase() {
    cat >"cp$1/kubeadm.yaml" <<YAML
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: 10.55.0.$1}
nodeRegistration: {name: cp$1}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: v1.34.0
YAML
    kubeadm --rootfs "cp$1" init phase "${@:2}" --config /kubeadm.yaml >>kubeadm.log 2>&1
}

# of_pod NAME TEMPLATE: fields of the container in a manifest.
of_pod() {
    kubectl annotate --local -f "cp1/etc/kubernetes/manifests/$1.yaml" a=b \
        -o go-template="{{with index .spec.containers 0}}$2{{end}}"
}

command_of() { of_pod "$1" '{{range .command}}{{println .}}{{end}}' | sed "s|=/|=$work/cp1/|"; }

has_grown() { paxosd members --config cp1/cluster.yaml | grep 'vote: acceptor1, acceptor2, acceptor3'; }

ip link set lo up
for number in 1 2 3; do
    ip address add "10.55.0.$number" dev lo
    mkdir -p "cp$number/etc/kubernetes/pki/etcd"
done
phase 1 certs all
phase 1 kubeconfig super-admin
phase 1 etcd local
phase 1 control-plane apiserver

mapfile -t etcd < <(command_of etcd)
"${etcd[@]}" 2>etcd.log &
first=$!
port=$(of_pod etcd '{{(index .ports 0).containerPort}}')
for probe in startup liveness readiness; do
    soon curl -f "$(of_pod etcd "{{with .${probe}Probe.httpGet}}{{.host}}:$port{{.path}}{{end}}")"
done
mapfile -t server < <(command_of kube-apiserver)
"${server[@]}" 2>apiserver.log &
soon kubectl get --raw /readyz
soon kubectl create configmap before --from-literal color=blue
echo 'The API server runs on paxosd.'

"${etcd[@]}" --print-config >cp1/cluster.yaml
kill "$first"
wait "$first"
paxosd run --config cp1/cluster.yaml --name cp1 2>cp1.log &
first=$!
soon kubectl get configmap before
sed '/^machines:/a\
- {name: cp2, number: 2, host: 10.55.0.2, port: 2379, peer_port: 2380}\
- {name: cp3, number: 3, host: 10.55.0.3, port: 2379, peer_port: 2380}' cp1/cluster.yaml >three.yaml
for number in 2 3; do
    name=cp$number
    cp cp1/etc/kubernetes/pki/etcd/ca.* "$name/etc/kubernetes/pki/etcd"
    phase "$number" certs etcd-server
    phase "$number" certs etcd-peer
    sed "s|/cp1/|/$name/|" three.yaml >"$name/cluster.yaml"
    touch "$name/$name.joins"
    PAXOSD__LISTEN_ADDRESS=10.55.0.$number \
        paxosd run --config "$name/cluster.yaml" --name "$name" 2>"$name.log" &
done
mv three.yaml cp1/cluster.yaml
pki=$work/cp1/etc/kubernetes/pki
export PAXOSD_CERT_FILE=$pki/etcd/peer.crt PAXOSD_KEY_FILE=$pki/etcd/peer.key
soon has_grown
soon paxosd why --config cp1/cluster.yaml
kubectl create configmap after --from-literal color=green

kill -9 "$first"
soon etcdctl --endpoints https://10.55.0.3:2379 --cacert "$pki/etcd/ca.crt" \
    --cert "$pki/apiserver-etcd-client.crt" --key "$pki/apiserver-etcd-client.key" \
    get --prefix /registry/configmaps/default/
grep -qa blue last.log
grep -qa green last.log
echo 'The two new machines serve its data without the first one.'
