{{/* What several templates share. */}}

{{/* Selectors use these labels and cannot change, so the labels have no version. */}}
{{- define "paxosd.labels" -}}
app.kubernetes.io/name: paxosd
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "paxosd.machineLabels" -}}
{{ include "paxosd.labels" . }}
app.kubernetes.io/component: machine
{{- end }}

{{- define "paxosd.metadata" -}}
namespace: {{ .Release.Namespace | quote }}
labels:
  {{- include "paxosd.labels" . | nindent 2 }}
{{- end }}

{{/*
The number of machines before this upgrade, or 0 if Helm cannot look it up. It comes from the
ConfigMap, because `kubectl scale` changes the replicas but not the members.
*/}}
{{- define "paxosd.machinesBefore" -}}
{{- $map := lookup "v1" "ConfigMap" .Release.Namespace .Release.Name }}
{{- dig "data" "cluster.yaml" "" $map | fromYaml | dig "machines" list | len }}
{{- end }}

{{/* The fields of every pod. */}}
{{- define "paxosd.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
# The host of a machine then takes one DNS lookup, and not one for each search domain.
dnsConfig:
  options: [{name: ndots, value: "3"}]
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- range $field := list "nodeSelector" "tolerations" "priorityClassName" }}
{{- with index $.Values $field }}
{{ $field }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{/* The fields of every container. */}}
{{- define "paxosd.container" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{/* The volume for /etc/paxosd, with the configuration and the credentials of the machines. */}}
{{- define "paxosd.files" -}}
- name: config
  projected:
    defaultMode: 0440
    sources:
      - configMap: {name: {{ .Release.Name }}}
      {{- range list .Values.tlsSecret .Values.tokensSecret | compact | uniq }}
      - secret: {name: {{ quote . }}}
      {{- end }}
{{- end }}
