{{- $name := include "paxosd.name" . -}}
{{- if .Values.monitoring.enabled -}}
# Prometheus scrapes the four nodes of each machine.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  {{- include "paxosd.metadata" . | nindent 2 }}
    {{- with .Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels:
      {{- include "paxosd.machineLabels" . | nindent 6 }}
  endpoints:
    {{- range list "" "/proposer" "/acceptor" "/learner" }}
    - port: client
      path: {{ . }}/metrics
      interval: {{ default (include "paxosd.defaults" $ | fromYaml).monitoring.interval $.Values.monitoring.interval }}
      relabelings:
        - {sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance, replacement: "${1}{{ . }}"}
        - {targetLabel: cluster, replacement: {{ quote $name }}}
      {{- with $.Values.tlsSecret }}
      scheme: https
      tlsConfig:
        serverName: {{ $name }}.{{ $.Release.Namespace }}.svc
        ca:
          secret: {name: {{ quote . }}, key: ca.crt}
      {{- end }}
      {{- with $.Values.monitoring.tokenSecret }}
      authorization:
        credentials: {name: {{ quote . }}, key: token}
      {{- end }}
    {{- end }}
{{- with .Values.monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  {{- include "paxosd.metadata" $ | nindent 2 }}
    {{- with $.Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  {{- fromYaml . | toYaml | nindent 2 }}
{{- end }}
{{- with .Values.monitoring.dashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboard
  {{- include "paxosd.metadata" $ | nindent 2 }}
    # Grafana's sidecar loads what carries this label.
    grafana_dashboard: "1"
data:
  paxosd.json: {{ toJson . }}
{{- end }}
{{- end }}
