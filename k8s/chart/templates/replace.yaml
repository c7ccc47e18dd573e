{{- /*
Replaces all pods at once if none is ready, for example after an installation with a wrong image.

A rolling update would never end: Kubernetes replaces the last pod and waits until it is ready, and
that pod waits for the other machines. So this hook has the name of the StatefulSet, which makes Helm
delete the StatefulSet and its pods. The upgrade then creates it again. The volumes stay.
*/}}
{{- $name := include "paxosd.name" . }}
{{- if include "paxosd.replacesAll" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  {{- include "paxosd.metadata" . | nindent 2 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
spec:
  replicas: 0
  serviceName: {{ $name }}
  # It must not adopt the pods that are still terminating.
  selector:
    matchLabels: {paxosd-replaces: {{ quote $name }}}
  template:
    metadata:
      labels: {paxosd-replaces: {{ quote $name }}}
    spec:
      {{- include "paxosd.pod" . | nindent 6 }}
      containers:
        - name: paxosd
          {{- include "paxosd.container" . | nindent 10 }}
{{- end }}
