# Switches TLS and tokens on, in any overlay:
#   components: [../../tls]
# docs/operate/kubernetes.md says how to make the Secrets that this needs.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
components: [nodes]
patches:
  # These win over the ConfigMap.
  - target:
      kind: Deployment
    patch: |-
      - op: add
        path: /spec/template/spec/containers/0/env/-
        # `optional` while a running cluster changes to TLS.
        value: {name: PAXOSD__TLS__MODE, value: required}
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value: {name: PAXOSD__TLS__CA_FILE, value: /etc/paxosd-tls/ca.crt}
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value: {name: PAXOSD__TLS__CERTIFICATE_FILE, value: /etc/paxosd-tls/tls.crt}
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value: {name: PAXOSD__TLS__KEY_FILE, value: /etc/paxosd-tls/tls.key}
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value: {name: PAXOSD__API__TOKENS_FILE, value: /etc/paxosd-access/tokens.yaml}
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value: {name: PAXOSD__API__NODE_KEY_FILE, value: /etc/paxosd-access/node.key}
      - op: add
        path: /spec/template/spec/containers/0/volumeMounts/-
        value: {name: tls, mountPath: /etc/paxosd-tls, readOnly: true}
      - op: add
        path: /spec/template/spec/containers/0/volumeMounts/-
        value: {name: access, mountPath: /etc/paxosd-access, readOnly: true}
  - target:
      kind: Ingress
    patch: |-
      - op: add
        path: /metadata/annotations/nginx.ingress.kubernetes.io~1backend-protocol
        value: HTTPS
  # Prometheus reads its token and the CA from a Secret, too.
  - target:
      kind: ServiceMonitor
    patch: |-
      - op: add
        path: /spec/endpoints/0/scheme
        value: https
      - op: add
        path: /spec/endpoints/0/tlsConfig
        value:
          ca: {secret: {name: paxos-monitoring, key: ca.crt}}
          # It calls the pods by their addresses. All certificates have this name.
          serverName: localhost
      - op: add
        path: /spec/endpoints/0/authorization
        value: {credentials: {name: paxos-monitoring, key: token}}
