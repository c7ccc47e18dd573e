{{- $name := include "paxosd.name" . -}}
# Your programs call this Service.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  {{- include "paxosd.metadata" . | nindent 2 }}
  {{- with .Values.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ default (include "paxosd.defaults" . | fromYaml).service.type .Values.service.type }}
  selector:
    {{- include "paxosd.machineLabels" . | nindent 4 }}
  ports:
    - {name: client, port: 6001}
{{- range until (include "paxosd.machines" . | int) }}
---
# The fixed address of one machine. With a headless Service, DNS caches would keep the address of
# the old pod after a restart.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-{{ add1 . }}
  {{- include "paxosd.metadata" $ | nindent 2 }}
    app.kubernetes.io/component: machine
spec:
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: {{ $name }}-{{ add1 . }}
  ports:
    - {name: client, port: 6001}
    - {name: peer, port: 7001}
{{- end }}
{{- if ne (toString .Values.networkPolicy) "false" }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  {{- include "paxosd.metadata" . | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "paxosd.machineLabels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 6001}]
    - from:
        - podSelector:
            matchLabels:
              {{- include "paxosd.labels" . | nindent 14 }}
{{- end }}
