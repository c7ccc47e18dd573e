# config/cluster.yaml, as all nodes see it. Edit that file: `paxosd manifests` and k8s/configmap.sh
# overwrite this one.
apiVersion: v1
kind: ConfigMap
metadata:
  name: paxos-config
  namespace: paxos
data:
