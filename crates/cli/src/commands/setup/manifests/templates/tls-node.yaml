  - target:
      kind: Deployment
      name: {{name}}
    patch: |-
      - op: add
        path: /spec/template/spec/volumes/-
        value: {name: tls, secret: {secretName: {{name}}-tls}}
