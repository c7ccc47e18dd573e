#!/usr/bin/env bash
# Runs paxosd with the flags, certificates and probes of kubeadm's manifest for etcd, and the API
# server on it. Then kubeadm's phases join a second and a third member, and remove the first.
# Before that, static-pod.sh replaces a real etcd by changing the image in that manifest.
# Needs root and Docker. All runs in namespaces of its own, and ends with this script.
set -euo pipefail

cd -- "$(dirname -- "${BASH_SOURCE[0]}")/.."
if (($$ != 1)); then
    tests/containers/static-pod.sh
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
controlPlaneEndpoint: 10.55.0.1:6443
YAML
    kubeadm --rootfs "cp$1" init phase "${@:2}" --config /kubeadm.yaml >>kubeadm.log 2>&1
}

# of_pod NUMBER NAME TEMPLATE: fields of the container in a manifest.
of_pod() {
    kubectl annotate --local -f "cp$1/etc/kubernetes/manifests/$2.yaml" a=b \
        -o go-template="{{with index .spec.containers 0}}$3{{end}}"
}

command_of() { of_pod "$1" "$2" '{{range .command}}{{println .}}{{end}}' | sed "s|=/|=$work/cp$1/|"; }

# start_member NUMBER: does what the kubelet does with the manifest of etcd.
start_member() {
    local etcd
    soon test -s "cp$1/etc/kubernetes/manifests/etcd.yaml"
    # The members share one loopback device here.
    mapfile -t etcd < <(command_of "$1" etcd | sed "s|//127.0.0.1:|//127.0.0.$1:|")
    "${etcd[@]}" 2>"cp$1.log" &
}

# mirror NUMBER NAME: kubeadm finds the members by the annotations of such pods.
mirror() {
    sed -e "s/^  name: $2\$/&-cp$1/" -e "s/^spec:/&\n  nodeName: cp$1/" \
        "cp$1/etc/kubernetes/manifests/$2.yaml" | kubectl create -f -
}

ctl() {
    local pki=cp1/etc/kubernetes/pki
    etcdctl --endpoints https://10.55.0.3:2379 --cacert "$pki/etcd/ca.crt" \
        --cert "$pki/apiserver-etcd-client.crt" --key "$pki/apiserver-etcd-client.key" "$@"
}

# is_busiest FOLDER: succeeds if `paxosd top` puts this folder first.
is_busiest() {
    local pki=cp1/etc/kubernetes/pki
    PAXOSD_CA_FILE=$pki/etcd/ca.crt PAXOSD_CERT_FILE=$pki/apiserver-etcd-client.crt \
        PAXOSD_KEY_FILE=$pki/apiserver-etcd-client.key \
        paxosd top --url https://10.55.0.1:2379 --output json >top.log
    jq -e --arg folder "$1" '.prefixes[0].name == $folder' top.log
}

ip link set lo up
# kubeadm looks for an address outside the loopback device.
ip link add lan up type veth peer name wire
for number in 1 2 3; do
    ip address add "10.55.0.$number" dev lan
    mkdir -p "cp$number/etc/kubernetes/pki/etcd"
done
phase 1 certs all
phase 1 kubeconfig all
phase 1 etcd local
phase 1 control-plane apiserver

start_member 1
first=$!
port=$(of_pod 1 etcd '{{(index .ports 0).containerPort}}')
for probe in startup liveness readiness; do
    soon curl -f "$(of_pod 1 etcd "{{with .${probe}Probe.httpGet}}{{.host}}:$port{{.path}}{{end}}")"
done
mapfile -t server < <(command_of 1 kube-apiserver)
"${server[@]}" 2>apiserver.log &
soon kubectl get --raw /readyz
soon kubectl create configmap before --from-literal color=blue
echo 'The API server runs on paxosd.'

kubectl create serviceaccount default -n kube-system
kubectl create -f - <<<'{"apiVersion": "v1", "kind": "Node", "metadata": {"name": "cp1"}}'
kubectl annotate node cp1 kubeadm.alpha.kubernetes.io/cri-socket=unix:///run/none.sock
phase 1 upload-config all
mirror 1 etcd
mirror 1 kube-apiserver
for ((write = 0; write < 1000; write++)); do
    [[ ! -e enough ]] || break
    ! kubectl create configmap "load-$write" >/dev/null || echo "load-$write" >>confirmed
    sleep 0.2
done &
writer=$!
soon is_busiest /registry/configmaps/
echo "paxosd top names the busiest resource, and its caller $(jq '.callers[0].name' top.log)."
for number in 2 3; do
    cp cp1/etc/kubernetes/pki/etcd/ca.* "cp$number/etc/kubernetes/pki/etcd"
    cp cp1/etc/kubernetes/admin.conf "cp$number/etc/kubernetes"
    for certificate in server peer healthcheck-client; do phase "$number" certs "etcd-$certificate"; done
    kubeadm --rootfs "cp$number" join phase etcd-join --control-plane \
        --node-name "cp$number" --apiserver-advertise-address "10.55.0.$number" >>kubeadm.log 2>&1 &
    joining=$!
    start_member "$number"
    wait "$joining"
    mirror "$number" etcd
done
[[ $(ctl member list | grep -c 'started, cp.*false$') == 3 ]]
ctl endpoint health --cluster
touch enough
wait "$writer"
echo 'kubeadm has joined two members.'

kubeadm --rootfs cp1 reset phase remove-etcd-member >>kubeadm.log 2>&1
kill -9 "$first" || true
[[ $(ctl member list | cut -d, -f3 | sort | xargs) == 'cp2 cp3' ]]
ctl put after removal
ctl get --prefix /registry/configmaps/default/ --keys-only | sed 's|.*/||' | sort >kept
[[ -s confirmed && -z $(sort confirmed - <<<before | comm -23 - kept) ]]
echo 'kubeadm has removed the first member. The others have all confirmed writes.'
