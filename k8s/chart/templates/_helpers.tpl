{{/* What several templates share. After --reuse-values, values that an earlier chart lacked are nil. */}}

{{/* The name of the cluster. All objects begin with it. */}}
{{- define "paxosd.name" -}}
{{ default .Release.Name .Values.fullnameOverride }}
{{- end }}

{{/* scripts/publish.sh replaces this line in a published chart. */}}
{{- define "paxosd.defaultImage" -}}
image: {repository: paxos-node, tag: latest}
{{- end }}

{{/*
The defaults of the values that values.yaml leaves unset. dropped.yaml can thus tell a default that
the user has asked for from a value that the user has forgotten.
*/}}
{{- define "paxosd.defaults" -}}
machines: 3
{{- $image := (include "paxosd.defaultImage" . | fromYaml).image }}
image: {repository: {{ quote $image.repository }}, tag: {{ quote $image.tag }}, pullPolicy: IfNotPresent, pullSecrets: []}
spread: preferred
tolerations: []
priorityClassName: ""
platformAssignsUser: false
valuesComplete: false
service: {type: ClusterIP}
clusterDomain: cluster.local
networkPolicy: true
tlsSecret: ""
tokensSecret: ""
monitoring: {enabled: false, interval: 15s, tokenSecret: "", alerts: "", dashboard: ""}
archiver: {enabled: false, envSecret: "", filesSecret: "", options: [], serviceAccountName: ""}
{{- end }}

{{- define "paxosd.machines" -}}
{{ default (include "paxosd.defaults" . | fromYaml).machines .Values.machines }}
{{- end }}

{{/* The text of the configuration. */}}
{{- define "paxosd.config" -}}
{{ include (print .Template.BasePath "/config.yaml") . | fromYaml | dig "data" "cluster.yaml" "" }}
{{- end }}

{{/* The configuration before this upgrade. It is empty if Helm cannot look it up. */}}
{{- define "paxosd.running" -}}
{{ lookup "v1" "ConfigMap" .Release.Namespace (include "paxosd.name" .) | dig "data" "cluster.yaml" "" }}
{{- end }}

{{/* Not empty if this upgrade replaces the pods, or if that is unknown. */}}
{{- define "paxosd.restarts" -}}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "paxosd.name" .) }}
{{- if ne (dig "metadata" "annotations" "paxosd-pod" "" $set) (include "paxosd.machineDigest" .) }}yes{{ end }}
{{- end }}

{{/* Not empty if the hook of replace.yaml replaces all pods at once. */}}
{{- define "paxosd.replacesAll" -}}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "paxosd.name" .) }}
{{- $isOurs := eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $set) .Release.Name }}
{{- /* An earlier upgrade may have left the update stuck. */}}
{{- $isUpdating := lt (dig "status" "updatedReplicas" 0 $set | int) (dig "status" "replicas" 0 $set | int) }}
{{- $isAnyReady := or (dig "status" "readyReplicas" 0 $set) (include "paxosd.readyMachines" . | fromJsonArray) }}
{{- if and $isOurs (not $isAnyReady) (or $isUpdating (include "paxosd.restarts" .)) }}yes{{ end }}
{{- end }}

{{/* Selectors use these labels and cannot change, so the labels have no version. */}}
{{- define "paxosd.labels" -}}
app.kubernetes.io/name: paxosd
app.kubernetes.io/instance: {{ include "paxosd.name" . | quote }}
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
{{- include "paxosd.running" . | fromYaml | dig "machines" list | len }}
{{- end }}

{{/* The names of the machines whose pods are ready before this upgrade, as a JSON list. */}}
{{- define "paxosd.readyMachines" -}}
{{- $ready := list }}
{{- range (include "paxosd.running" . | fromYaml).machines }}
  {{- $pod := lookup "v1" "Pod" $.Release.Namespace .name }}
  {{- range dig "status" "conditions" list $pod }}
    {{- if and (eq .type "Ready") (eq .status "True") (not $pod.metadata.deletionTimestamp) }}
      {{- $ready = append $ready $pod.metadata.name }}
    {{- end }}
  {{- end }}
{{- end }}
{{- toJson $ready }}
{{- end }}

{{/* The fields of every pod. */}}
{{- define "paxosd.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
# The host of a machine then takes one DNS lookup, and not one for each search domain.
dnsConfig:
  options: [{name: ndots, value: "3"}]
{{- $context := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- if not .Values.platformAssignsUser }}
  {{- $context = merge $context (dict "runAsUser" 65532 "runAsGroup" 65532 "fsGroup" 65532) }}
{{- end }}
securityContext: {{ mergeOverwrite $context (default dict .Values.podSecurityContext) | toJson }}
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
{{- $image := merge dict .Values.image (include "paxosd.defaults" . | fromYaml).image -}}
image: "{{ $image.repository }}:{{ $image.tag }}"
imagePullPolicy: {{ $image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{/*
The volume for /etc/paxosd, with the configuration and the credentials of the machines. A hook sets
`isHook`, because it may run before the Secret of node-key.yaml exists.
*/}}
{{- define "paxosd.files" -}}
- name: config
  projected:
    defaultMode: 0440
    sources:
      - configMap: {name: {{ include "paxosd.name" . }}}
      {{- range list .Values.tlsSecret .Values.tokensSecret | compact | uniq }}
      - secret: {name: {{ quote . }}}
      {{- end }}
      {{- if include "paxosd.generatesKey" . }}
      - secret:
          name: {{ include "paxosd.name" . }}-node-key
          items: [{key: token, path: generated.key}]
          optional: {{ default false .isHook }}
      {{- end }}
{{- end }}

{{/* Not empty if the machines have no credentials but the key of node-key.yaml. */}}
{{- define "paxosd.generatesKey" -}}
{{ if not (or .Values.tlsSecret .Values.tokensSecret) }}yes{{ end }}
{{- end }}

{{/* The variable that names the key of node-key.yaml, as an item of `env`. */}}
{{- define "paxosd.nodeKeyVariable" -}}
{name: PAXOSD_DEFAULT_NODE_KEY_FILE, value: "{{ if include "paxosd.generatesKey" . }}/etc/paxosd/generated.key{{ end }}"}
{{- end }}
