{{- $name := include "paxosd.name" . -}}
{{- /*
The node key of a release without TLS or tokens, with which the machines and the Job of shrink.yaml
authenticate.

A template would draw a new key each time that Argo CD renders it. Kubernetes writes a token into
such a Secret only once. The account has no permissions, and no pod runs as it.
*/}}
{{- if include "paxosd.generatesKey" . -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-node-key
  {{- include "paxosd.metadata" . | nindent 2 }}
automountServiceAccountToken: false
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-node-key
  {{- include "paxosd.metadata" . | nindent 2 }}
    # Makes the Kubernetes API refuse the token, which the machines send to each other.
    kubernetes.io/legacy-token-invalid-since: "2000-01-01"
  annotations:
    kubernetes.io/service-account.name: {{ $name }}-node-key
type: kubernetes.io/service-account-token
{{- end }}
