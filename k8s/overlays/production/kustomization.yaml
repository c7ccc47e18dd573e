# Several machines, volumes that outlive them, an image from a registry, Prometheus. What is of your
# cluster stands here and in storage.yaml: write the names that you use there.
#   kubectl apply -k k8s/overlays/production
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../../base
  - ../../monitoring
  - service-monitor.yaml
images:
  # Never `latest`: a pod that starts again must run what its neighbours run.
  - name: paxos-node
    newName: registry.example.com/paxos-node
    newTag: 0.6.0
patches:
  # Without tokens (k8s/tls), anybody could write, so nothing is published outside of the cluster.
  # Without these three patches it is as in the base.
  - path: delete.yaml
    target:
      kind: Service
      name: .*-external
  - path: delete.yaml
    target:
      kind: Ingress
  - path: delete.yaml
    target:
      kind: NetworkPolicy
      name: paxos-ingress-controller
  - path: storage.yaml
    target:
      kind: PersistentVolumeClaim
  - path: eviction.yaml
    target:
      kind: PodDisruptionBudget
  # Acceptors never share a machine: one that finds no machine of its own waits for one. The others
  # spread as far as there is room.
  - path: spread-acceptors.yaml
    target:
      kind: Deployment
      labelSelector: role=acceptor
  - path: spread-proposers.yaml
    target:
      kind: Deployment
      labelSelector: role=proposer
  - path: spread-learners.yaml
    target:
      kind: Deployment
      labelSelector: role=learner
  - path: spread-clients.yaml
    target:
      kind: Deployment
      labelSelector: role=client
  - path: callers.yaml
    target:
      kind: NetworkPolicy
      name: paxos-callers
  - path: monitoring.yaml
    target:
      kind: NetworkPolicy
      name: paxos-monitoring
