apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
clientConnection: {kubeconfig: /run/kubeconfig}
clusterCIDR: 10.244.0.0/16
mode: iptables
# These limits are those of the whole machine.
conntrack: {maxPerCore: 0}
