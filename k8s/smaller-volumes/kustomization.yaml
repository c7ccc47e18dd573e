# Keeps the sizes of the volumes of earlier releases, for a storage class that cannot expand them:
#   components: [../../smaller-volumes]
# Only `kubectl apply` needs this. deploy-paxos-k8s.sh keeps such a volume by itself.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target:
      kind: PersistentVolumeClaim
      name: learner[12]-data
    patch: |-
      - {op: replace, path: /spec/resources/requests/storage, value: 4Gi}
  # Those of the overlay `three`.
  - target:
      kind: PersistentVolumeClaim
      name: data[123]
    patch: |-
      - {op: replace, path: /spec/resources/requests/storage, value: 5Gi}
