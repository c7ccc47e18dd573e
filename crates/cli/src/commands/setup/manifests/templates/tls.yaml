# The Secrets of the nodes. Each node sees only its own key, so that no node can play another.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target:
      kind: Deployment
    patch: |-
      - op: add
        path: /spec/template/spec/volumes/-
        value: {name: access, secret: {secretName: paxos-access}}
