#!/usr/bin/env bash
# A real kubelet runs kubeadm's static pod for etcd, and an API server stores objects in that etcd.
# Then only the image in the manifest changes. The pod must pass its probes, and the API server,
# which keeps running, must find its objects unchanged. Needs root, Docker and containerd.
set -euo pipefail

script=$(realpath -- "${BASH_SOURCE[0]}")
root=${script%/tests/*}
# The control group of the kubelet's pods.
group=paxosd-static-pod
address=10.55.0.1

# remove_groups: the processes of a pod may end a while after their namespace.
remove_groups() {
    local end=$((SECONDS + 60))
    until find /sys/fs/cgroup -depth -type d -path "*/$group*" -exec rmdir {} + 2>/dev/null; do
        ((SECONDS < end)) || return 1
        sleep 0.2
    done
}

# Prepare the images, and run the rest of this script in namespaces that end with it.
if (($$ != 1)); then
    tools=$("$root/tests/kubernetes/tools.sh")
    work=$(mktemp -d)
    trap 'rm -rf -- "$work"; remove_groups' EXIT
    "$root/tests/containers/etcd-images.sh" "${PAXOSD_BIN:-$root/target/debug/paxosd}" >/dev/null
    docker image inspect paxosd-test-pause >/dev/null 2>&1 || {
        cc -static -Os -s -o "$work/pause" "$root/tests/kubernetes/pause.c"
        tar -C "$work" -c pause |
            docker import --change 'ENTRYPOINT ["/pause"]' - paxosd-test-pause >/dev/null
    }
    docker save --output "$work/images" paxosd-test-{pause,etcd,as-etcd}
    for controller in /sys/fs/cgroup/*/; do
        [[ -e $controller/cgroup.controllers ]] || mkdir -p "$controller/$group"
    done
    cd -- "$work"
    PATH=$tools/bin:$PATH unshare --net --pid --ipc --uts --mount-proc --kill-child "$script"
    exit
fi

trap '(($? == 0)) || tail -n 15 ./*.log /var/log/pods/*/etcd/*.log' EXIT
manifests=$PWD/etc/kubernetes/manifests
export KUBECONFIG=$PWD/etc/kubernetes/super-admin.conf HOME=$PWD no_proxy='*'

# soon COMMAND...: repeats it until it succeeds.
soon() {
    local end=$((SECONDS + 180))
    until "$@" >last.log 2>&1; do
        ((SECONDS < end)) || return 1
        sleep 0.5
    done
}

# pod_has CONDITION: tests the status of the pod's container, as the kubelet reports it.
pod_has() {
    curl --fail --silent http://127.0.0.1:10255/pods |
        jq --exit-status ".items[0].status.containerStatuses[0] | $1"
}

# stored: prints the keys of the config maps, with their values and revisions.
stored() {
    etcdctl --endpoints https://127.0.0.1:2379 --cacert /var/lib/pki/etcd/ca.crt \
        --cert /var/lib/pki/apiserver-etcd-client.crt --key /var/lib/pki/apiserver-etcd-client.key \
        get --prefix /registry/configmaps/default/ --write-out json | jq --exit-status .kvs
}

objects() { kubectl get configmaps,namespaces --output json | jq --exit-status .items; }

# The kubelet and containerd get their own directories. The kubelet also insists on some settings of
# the kernel, which the whole computer shares, so it gets files that look like them.
mount --make-rshared /
for directory in run var/lib var/log; do
    mkdir -p "$directory"
    mount --bind "$directory" "/$directory"
done
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    file=$(mktemp -p /run)
    printf '%s\n' "${setting#*=}" >"$file"
    mount --bind "$file" "/proc/sys/${setting%=*}"
done
ip link set lo up
ip link add lan up type veth peer name wire
ip address add "$address" dev lan

# kubeadm chooses etcd's flags by the version in the image's tag.
version=$(etcd --version | sed -n 's/^etcd Version: //p')
cat >kubeadm.yaml <<YAML
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: $address}
nodeRegistration: {name: cp1}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: v1.34.0
certificatesDir: /var/lib/pki
etcd: {local: {imageRepository: localhost/test, imageTag: $version}}
YAML
for phase in 'certs all' 'kubeconfig all' 'etcd local' 'control-plane apiserver'; do
    # shellcheck disable=SC2086 # A phase has two words.
    kubeadm --rootfs . init phase $phase --config /kubeadm.yaml >>kubeadm.log 2>&1
done
# There is no image of the API server, so it runs as a process.
mapfile -t server < <(kubectl annotate --local -f "$manifests/kube-apiserver.yaml" a=b \
    --output json | jq --raw-output '.spec.containers[0].command[]')
rm "$manifests/kube-apiserver.yaml"

containerd --config "$root/tests/kubernetes/etc/containerd.toml" >containerd.log 2>&1 &
soon ctr --namespace k8s.io images import images
ctr --namespace k8s.io images list --quiet | grep 'paxosd-test-etcd:' |
    xargs -I NAME ctr --namespace k8s.io images tag NAME "localhost/test/etcd:$version" >/dev/null
cat >kubelet.yaml <<YAML
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
staticPodPath: $manifests
authentication: {webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
enableServer: false
address: 127.0.0.1
readOnlyPort: 10255
cgroupDriver: cgroupfs
cgroupRoot: /$group
failSwapOn: false
makeIPTablesUtilChains: false
resolvConf: ""
evictionHard: {memory.available: 100Mi, nodefs.available: 1%, imagefs.available: 1%}
imageGCHighThresholdPercent: 100
YAML
kubelet --config kubelet.yaml --node-ip "$address" --hostname-override cp1 >kubelet.log 2>&1 &

# Debian's etcd is older than the paths of kubeadm's probes, so this pod need not become ready. Its
# startup probe allows four minutes.
soon curl --fail http://127.0.0.1:2381/health
"${server[@]}" 2>apiserver.log &
soon kubectl get --raw /readyz
soon kubectl create configmap first --from-literal color=blue
kubectl create configmap second --from-literal color=red
kubectl label configmap first changed=yes
stored >stored.before
objects >objects.before
[[ -d /var/lib/etcd/member/wal && ! -e /var/lib/etcd/from-flags.yaml ]]
echo "The API server runs on etcd $version."

# The new file is written elsewhere, because the kubelet reads every file in that directory.
sed 's/^\( *image:\) .*/\1 paxosd-test-as-etcd:latest/' "$manifests/etcd.yaml" >etcd.yaml
[[ $(diff "$manifests/etcd.yaml" etcd.yaml | grep -c '^>') == 1 ]]
mv etcd.yaml "$manifests"
soon pod_has '(.image | contains("as-etcd")) and .started and .ready'
curl --fail --silent --output /dev/null "http://127.0.0.1:2381$(kubectl annotate --local \
    -f "$manifests/etcd.yaml" a=b --output 'jsonpath={..livenessProbe.httpGet.path}')"
[[ -e /var/lib/etcd/from-flags.yaml ]]
stored | diff stored.before -
soon kubectl get --raw /readyz
objects | diff objects.before -
soon kubectl create configmap third
kubectl label configmap second changed=yes
# The API server updates its cache from a watch, so the cache shows that watches work.
is_cached() {
    kubectl get --raw '/api/v1/namespaces/default/configmaps?resourceVersion=0' | grep '"third"'
}
soon is_cached
pod_has '.ready and .restartCount == 0' >/dev/null
echo 'Only the image has changed. The pod is ready, and the API server has its objects.'
