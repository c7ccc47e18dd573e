apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication:
  anonymous: {enabled: false}
  x509: {clientCAFile: /run/cluster.crt}
cgroupDriver: cgroupfs
cgroupRoot: /paxosd-k8s/NUMBER
clusterDNS: [198.18.77.11]
clusterDomain: cluster.local
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
failSwapOn: false
resolvConf: ""
# Others may use most of the disk.
evictionHard: {memory.available: 100Mi, nodefs.available: 1%, imagefs.available: 1%}
# A pod sees a new ConfigMap after seconds. The default is a minute.
syncFrequency: 5s
# On a disk that is 85% full, the kubelet would delete images that nobody can pull again.
imageGCHighThresholdPercent: 100
