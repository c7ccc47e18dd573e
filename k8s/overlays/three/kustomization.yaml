# Three Deployments instead of ten. Each runs a proposer, an acceptor, a learner and a client in one
# process. This is a cluster of its own, in a namespace of its own.
#   kubectl apply -k k8s/overlays/three
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: paxos-three
resources:
  - shared.yaml
  - machine1
  - machine2
  - machine3
images:
  - name: paxos-node
    newTag: latest
configMapGenerator:
  - name: paxos-config
    files: [cluster.yaml]
# Running nodes follow the file, so a change must not restart them.
generatorOptions:
  disableNameSuffixHash: true
