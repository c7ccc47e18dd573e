# Written by `paxosd manifests`. Put your changes into an overlay. Checksum: 54452bc0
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
  - target:
      kind: Deployment
      name: proposer1
    patch: |-
      - op: add
        path: /spec/template/spec/volumes/-
        value: {name: tls, secret: {secretName: proposer1-tls}}
  - target:
      kind: Deployment
      name: proposer2
    patch: |-
      - op: add
        path: /spec/template/spec/volumes/-
        value: {name: tls, secret: {secretName: proposer2-tls}}
  - target:
      kind: Deployment
      name: proposer3
    patch: |-
      - op: add
        path: /spec/template/spec/volumes/-
        value: {name: tls, secret: {secretName: proposer3-tls}}
  - target:
      kind: Deployment
      name: acceptor1
    patch: |-
      - op: add
        path: /spec/template/spec/volumes/-
        value: {name: tls, secret: {secretName: acceptor1-tls}}
  - target:
      kind: Deployment
      name: acceptor2
    patch: |-
      - op: add
        path: /spec/template/spec/volumes/-
        value: {name: tls, secret: {secretName: acceptor2-tls}}
  - target:
      kind: Deployment
      name: acceptor3
    patch: |-
      - op: add
        path: /spec/template/spec/volumes/-
        value: {name: tls, secret: {secretName: acceptor3-tls}}
  - target:
      kind: Deployment
      name: learner1
    patch: |-
      - op: add
        path: /spec/template/spec/volumes/-
        value: {name: tls, secret: {secretName: learner1-tls}}
  - target:
      kind: Deployment
      name: learner2
    patch: |-
      - op: add
        path: /spec/template/spec/volumes/-
        value: {name: tls, secret: {secretName: learner2-tls}}
  - target:
      kind: Deployment
      name: client1
    patch: |-
      - op: add
        path: /spec/template/spec/volumes/-
        value: {name: tls, secret: {secretName: client1-tls}}
  - target:
      kind: Deployment
      name: client2
    patch: |-
      - op: add
        path: /spec/template/spec/volumes/-
        value: {name: tls, secret: {secretName: client2-tls}}
