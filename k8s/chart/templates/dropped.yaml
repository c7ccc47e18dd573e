{{- /*
Refuses an upgrade that would undo a setting unasked. It makes no object.

- With --set or --values, but without --reuse-values, Helm forgets all earlier values.
- --reuse-values takes the values of the last upgrade that succeeded, although a later one may have
  timed out with its values in force.
- Without server-side apply, Helm overwrites an edit of the ConfigMap.
*/}}
{{- $name := include "paxosd.name" . }}
{{- $configMap := lookup "v1" "ConfigMap" .Release.Namespace $name }}
{{- $recorded := or $configMap (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) | dig "metadata" "annotations" dict }}
{{- if and (or (include "paxosd.running" .) (get $recorded "paxosd-given-values")) (not .Values.valuesComplete) }}
  {{- $before := or (get $recorded "paxosd-given-values") (include "paxosd.derivedRecord" .) | fromJson }}
  {{- $given := include "paxosd.given" .Values | fromJson }}
  {{- $defaults := merge (include "paxosd.defaults" . | fromYaml) (include "paxosd.presets" . | fromYaml) | include "paxosd.digests" | fromJson }}
  {{- $revision := get $recorded "paxosd-given-in" }}
  {{- $release := lookup "v1" "Secret" .Release.Namespace (printf "sh.helm.release.v1.%s.v%s" .Release.Name (default "0" $revision)) }}
  {{- $hasFailed := eq (dig "metadata" "labels" "status" "" $release) "failed" }}

  {{- $dropped := dict }}
  {{- $advice := `To keep them, add --reuse-values, or pass them again; "helm get values" shows them.` }}
  {{- range $path, $digest := $before }}
    {{- $isMissing := and (not (get $given $path)) (ne $digest (get $defaults $path)) }}
    {{- /* Other values may be why the upgrade has failed, and going back to them deletes nothing. */}}
    {{- $isOutdated := and $hasFailed (regexMatch `^(config|archiver\.options)` $path) (ne $digest (get $given $path)) }}
    {{- if and $digest (or $isMissing $isOutdated) }}
      {{- $_ := set $dropped $path $digest }}
    {{- end }}
  {{- end }}
  {{- if $hasFailed }}
    {{- $advice = printf `Revision %s has failed, but its values are in force. To keep them, pass them again; "helm get values --revision %[1]s" shows them.` $revision }}
  {{- end }}
  {{- $file := include "paxosd.running" . | trim | sha256sum }}
  {{- if ne $file (default $file (get $recorded "paxosd-file")) }}
    {{- $_ := set $dropped "the edits of the ConfigMap" $file }}
    {{- $advice = print $advice "\nTo keep an edit of the ConfigMap, pass it as a value below `config`, and confirm." }}
  {{- end }}

  {{- /* The code fits only these values, so it may stay set. The letter keeps it a string. */}}
  {{- $code := toJson $dropped | sha256sum | trunc 7 | print "x" }}
  {{- if and $dropped (ne (toString .Values.confirmDrop) $code) }}
    {{- /* A parent chart has this chart's values under its name. */}}
    {{- $prefix := regexReplaceAll "^[^/]+/|charts/|templates$" .Template.BasePath "" | replace "/" "." }}
    {{- fail (printf `this upgrade drops values that were given before: %s.
%s
If you always pass all of your values, as with a values file or Flux, set %svaluesComplete=true.
To drop them, confirm it with --set %[3]sconfirmDrop=%[4]s` (keys $dropped | sortAlpha | join ", ") $advice $prefix $code) }}
  {{- end }}
{{- end }}
