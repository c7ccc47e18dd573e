# What every cluster gets. `kubectl apply -k k8s/base` applies it as it is; the overlays beside it
# add what differs from one kind of cluster to another.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - 00-namespace.yaml
  - 01-configmap.yaml
  - 02-proposers.yaml
  - 03-acceptors.yaml
  - 04-learners.yaml
  - 05-clients.yaml
  - 06-ingress.yaml
  - 07-nodeport-services.yaml
  - 08-disruption-budgets.yaml
  - 09-network-policies.yaml
  - 10-node-key.yaml
