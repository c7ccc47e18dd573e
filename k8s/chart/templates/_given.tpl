{{/* The record of the values that the user has given, for dropped.yaml. */}}

{{/*
Repeats the defaults that values.yaml does set. They stay there so that `null` can remove them, as in
`resources.limits=null`. A value that equals one of them looks like a value that was not given.
*/}}
{{- define "paxosd.presets" -}}
config: {keys: {max_bytes: 576MiB}}
resources: {requests: {cpu: 200m, memory: 256Mi}, limits: {memory: 4608Mi}}
archiver:
  resources: {requests: {cpu: 50m, memory: 64Mi}, limits: {memory: 256Mi}}
{{- end }}

{{/*
Takes values, and returns a JSON object from the path of each value, as --set spells it, to a short
digest. A list counts as one value, and the digest of `null` is empty. The digests keep confidential
or large values out of the annotation.
*/}}
{{- define "paxosd.digests" -}}
{{- $digests := dict }}
{{- range $key, $value := . }}
  {{- $path := replace "." "\\." $key }}
  {{- if kindIs "map" $value }}
    {{- range $rest, $digest := include "paxosd.digests" $value | fromJson }}
      {{- $_ := set $digests (print $path "." $rest) $digest }}
    {{- end }}
  {{- else }}
    {{- $_ := set $digests $path (ternary "" (toJson $value | sha256sum | trunc 8) (kindIs "invalid" $value)) }}
  {{- end }}
{{- end }}
{{- toJson $digests }}
{{- end }}

{{/*
Takes values, and returns the digests of those that the user has given. It leaves out the values that
apply to one command, that belong to a parent chart, or that guards.yaml protects.
*/}}
{{- define "paxosd.given" -}}
{{- $values := omit . "forceRevision" "confirmDrop" "restore" "global" "enabled" "fullnameOverride" "volume" }}
{{- $given := include "paxosd.digests" $values | fromJson }}
{{- range $path, $preset := include "paxosd.digests" (include "paxosd.presets" . | fromYaml) | fromJson }}
  {{- if eq (get $given $path) $preset }}
    {{- $_ := unset $given $path }}
  {{- else if not (get $given $path) }}
    {{- $_ := set $given $path "removed" }}
  {{- end }}
{{- end }}
{{- toJson $given }}
{{- end }}

{{/*
What the next upgrade must not drop. The repository counts even if it is the default, because a chart
from another source has another default. The default tag is meant to change with the chart.
*/}}
{{- define "paxosd.record" -}}
{{- $image := dict "image" (pick (include "paxosd.defaults" . | fromYaml).image "repository") }}
{{- merge (include "paxosd.given" .Values | fromJson) (include "paxosd.digests" $image | fromJson) | toJson }}
{{- end }}

{{/* The ConfigMap and the StatefulSet both have the record, because either may get deleted. */}}
{{- define "paxosd.recordAnnotations" -}}
paxosd-given-values: {{ include "paxosd.record" . | quote }}
paxosd-given-in: {{ .Release.Revision | quote }}
{{- end }}
