{{/* The settings that a cluster stores when it is formed, and that cannot change afterwards. */}}

{{/*
Takes a configuration, and returns its fixed settings as a JSON object. These are the settings that
config/cluster.yaml marks as fixed, with their defaults.
*/}}
{{- define "paxosd.fixedSettings" -}}
{{- $settings := dict }}
{{- range list (list "cluster" "name" "paxos") (list "limits" "idempotency_window" 1000000) (list "limits" "session_window" 1000000) (list "limits" "sessions_max" 100000) }}
  {{- $_ := set $settings (initial . | join ".") (dig (first .) (index . 1) (last .) $) }}
{{- end }}
{{- toJson $settings }}
{{- end }}

{{/*
For each fixed setting, the values with which the cluster may have been formed, as a JSON object of
lists. The ConfigMap does not tell, because it may hold a mistake. So the StatefulSet keeps this record.

While no pod is ready, the cluster may still be formed with the new configuration.
*/}}
{{- define "paxosd.formedWith" -}}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "paxosd.name" .) }}
{{- $record := dig "metadata" "annotations" "paxosd-formed-with" "{}" $set | fromJson }}
{{- $texts := list }}
{{- if not $record }}
  {{- $texts = append $texts (include "paxosd.running" .) }}
{{- end }}
{{- if not (include "paxosd.readyMachines" . | fromJsonArray) }}
  {{- $texts = append $texts (include "paxosd.config" .) }}
{{- end }}
{{- range compact $texts }}
  {{- range $setting, $value := include "paxosd.fixedSettings" (fromYaml .) | fromJson }}
    {{- $_ := set $record $setting (append (dig $setting list $record) $value | uniq) }}
  {{- end }}
{{- end }}
{{- toJson $record }}
{{- end }}
