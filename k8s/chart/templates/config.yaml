{{- $name := include "paxosd.name" . -}}
{{- /* The configuration. Running pods reread it, so new machines need no restart of the others. */}}
{{- $own := default dict .Values.config }}
{{- /* Helm reads `off` as false. */}}
{{- if eq (dig "log" "level" "" $own | toString) "false" }}{{ $_ := set $own.log "level" "off" }}{{ end }}
{{- $domain := default (include "paxosd.defaults" . | fromYaml).clusterDomain .Values.clusterDomain }}
{{- $api := dict }}
{{- $config := dict "data_dir" "/var/lib/paxosd" "cluster" (dict "name" $name) "api" $api }}
{{- if .Values.tlsSecret }}
  {{- $_ := set $config "tls" (dict
    "mode" "required"
    "ca_file" "/etc/paxosd/ca.crt"
    "certificate_file" "/etc/paxosd/{machine}.crt"
    "key_file" "/etc/paxosd/{machine}.key") }}
{{- end }}
{{- if .Values.tokensSecret }}
  {{- $_ := set $api "tokens_file" "/etc/paxosd/tokens.yaml" }}
  {{- /* While tokens are being added, the nodes may have no key yet. */}}
  {{- if or .Values.tlsSecret (dig "api" "node_key_file" true $own) }}
    {{- $_ := set $api "users" true }}
  {{- end }}
  {{- if not (and .Values.tlsSecret (eq (dig "tls" "mode" "required" $own) "required")) }}
    {{- $_ := set $api "node_key_file" "/etc/paxosd/node.key" }}
  {{- end }}
{{- end }}
{{- if .Values.archiver.enabled }}
  {{- $_ := set $config "backup" (dict "max_age_s" 120) }}
{{- end }}
{{- $file := print (mergeOverwrite $config $own | toYaml) "\nmachines:" }}
{{- range until (include "paxosd.machines" . | int) }}
  {{- $pod := printf "%s-%d" $name (add1 .) }}
  {{- $file = printf "%s\n  - {name: %s, host: %[2]s.%s.svc.%s, number: %d}" $file $pod $.Release.Namespace $domain (add1 .) }}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  {{- include "paxosd.metadata" . | nindent 2 }}
  annotations:
    {{- include "paxosd.recordAnnotations" . | nindent 4 }}
    paxosd-file: {{ sha256sum $file | quote }}
data:
  cluster.yaml: |
    {{- $file | nindent 4 }}
