{{- /*
An upgrade with --set or --values, but without --reuse-values, forgets all earlier values. This file
refuses it if a value that it does not name would change what runs. It makes no object.
*/}}
{{- $name := include "paxosd.name" . }}
{{- $namespace := .Release.Namespace }}
{{- with include "paxosd.running" . | fromYaml }}
  {{- $running := . }}
  {{- $dropped := list }}
  {{- $confirmations := list }}

  {{- range list (list "tlsSecret" "tls" "ca_file") (list "tokensSecret" "api" "tokens_file") }}
    {{- $section := index . 1 }}
    {{- $isNamed := hasKey (dig $section dict (default dict $.Values.config)) (last .) }}
    {{- if and (dig $section (last .) "" $running) (not (index $.Values (first .))) (not $isNamed) }}
      {{- $dropped = append $dropped (first .) }}
      {{- $confirmations = append $confirmations (printf "config.%s.%s=" $section (last .)) }}
    {{- end }}
  {{- end }}

  {{- /* The values of "paxosd.defaults", as the objects of the release show them now. */}}
  {{- $now := dict "machines" (len $running.machines) }}
  {{- $_ := set $now "archiver.enabled" (lookup "apps/v1" "Deployment" $namespace (print $name "-archiver") | dig "metadata" "annotations" "meta.helm.sh/release-name" "" | eq $.Release.Name) }}
  {{- with lookup "v1" "Service" $namespace $name }}
    {{- $_ := set $now "service.type" .spec.type }}
  {{- end }}
  {{- with lookup "apps/v1" "StatefulSet" $namespace $name }}
    {{- $image := (first .spec.template.spec.containers).image }}
    {{- /* A tag may be followed by a digest, which has a colon too. */}}
    {{- $tag := regexFind ":[^:/@]+(@.*)?$" $image | trimPrefix ":" }}
    {{- /* A published chart's default tag is its version. Nobody has asked to keep such a tag. */}}
    {{- if ne (dig "metadata" "annotations" "paxosd-default-tag" "false" .) "true" }}
      {{- $_ := set $now "image.tag" $tag }}
    {{- end }}
    {{- $_ := set $now "image.repository" (trimSuffix (print ":" $tag) $image) }}
    {{- $_ := set $now "monitoring.enabled" (dig "metadata" "annotations" "paxosd-monitoring" "false" .) }}
  {{- end }}

  {{- range $path, $value := $now }}
    {{- $given := $.Values }}
    {{- $default := include "paxosd.defaults" $ | fromYaml }}
    {{- range splitList "." $path }}
      {{- $given = index $given . }}
      {{- $default = index $default . }}
    {{- end }}
    {{- if and (kindIs "invalid" $given) (ne (toString $value) (toString $default)) }}
      {{- $dropped = append $dropped (printf "%s=%v" $path $value) }}
      {{- $confirmations = append $confirmations (printf "%s=%v" $path $default) }}
    {{- end }}
  {{- end }}

  {{- if $dropped }}
    {{- fail (printf "this upgrade drops %s: add --reuse-values, or confirm it with --set %s" (join ", " $dropped) (join "," $confirmations)) }}
  {{- end }}
{{- end }}
