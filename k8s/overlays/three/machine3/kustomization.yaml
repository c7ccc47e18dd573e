apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../machine]
nameSuffix: "3"
patches:
  - target: {kind: Service}
    patch: |-
      - {op: add, path: /spec/selector/app, value: machine3}
  - target: {kind: Deployment}
    patch: |-
      - {op: add, path: /spec/selector/matchLabels/app, value: machine3}
      - {op: add, path: /spec/template/metadata/labels/app, value: machine3}
