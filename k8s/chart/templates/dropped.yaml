{{- /*
An upgrade with --set or --values, but without --reuse-values, forgets all earlier values. This file
refuses it if a value that was given before is missing now, unless that value equals the default. It
makes no object.
*/}}
{{- if and (include "paxosd.running" .) (not .Values.valuesComplete) }}
  {{- $configMap := lookup "v1" "ConfigMap" .Release.Namespace (include "paxosd.name" .) }}
  {{- $before := or (dig "metadata" "annotations" "paxosd-given-values" "" $configMap) (include "paxosd.derivedRecord" .) | fromJson }}
  {{- $given := include "paxosd.given" .Values | fromJson }}
  {{- $defaults := merge (include "paxosd.defaults" . | fromYaml) (include "paxosd.presets" . | fromYaml) | include "paxosd.digests" | fromJson }}

  {{- $dropped := dict }}
  {{- range $path, $digest := $before }}
    {{- if and $digest (not (hasKey $given $path)) (ne $digest (get $defaults $path)) }}
      {{- $_ := set $dropped $path $digest }}
    {{- end }}
  {{- end }}

  {{- /* The code fits only these values, so it may stay set. The letter keeps it a string. */}}
  {{- $code := toJson $dropped | sha256sum | trunc 7 | print "x" }}
  {{- if and $dropped (ne (toString .Values.confirmDrop) $code) }}
    {{- /* A parent chart has this chart's values under its name. */}}
    {{- $prefix := regexReplaceAll "^[^/]+/|charts/|templates$" .Template.BasePath "" | replace "/" "." }}
    {{- fail (printf `this upgrade drops values that were given before: %s.
To keep them, add --reuse-values, or pass them again; "helm get values" shows them.
If you always pass all of your values, as with a values file or Flux, set %[2]svaluesComplete=true.
To drop them, confirm it with --set %[2]sconfirmDrop=%[3]s` (keys $dropped | sortAlpha | join ", ") $prefix $code) }}
  {{- end }}
{{- end }}
