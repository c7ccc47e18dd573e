{{/*
The chart of version 0.5.0 kept no record of the given values, and a template cannot read Helm's own,
which is compressed. So the first upgrade derives the values from the objects of the release.
*/}}

{{/* What "paxosd.record" would have been. */}}
{{- define "paxosd.derivedRecord" -}}
{{- $name := include "paxosd.name" . }}
{{- $values := include "paxosd.presets" . | fromYaml }}
{{- range list "paxosd.derivedFromMachines" "paxosd.derivedFromOthers" }}
  {{- range $key, $value := include . $ | fromYaml }}{{ $_ := set $values $key $value }}{{ end }}
{{- end }}

{{- /* What that chart added to the user's values. */}}
{{- $config := dict "cluster" (dict "name" $name) "api" dict }}
{{- if $values.tlsSecret }}
  {{- $_ := set $config "tls" (dict "mode" "required" "ca_file" "/etc/paxosd/ca.crt" "certificate_file" "/etc/paxosd/{machine}.crt" "key_file" "/etc/paxosd/{machine}.key") }}
{{- end }}
{{- if $values.tokensSecret }}
  {{- $_ := set $config "api" (dict "tokens_file" "/etc/paxosd/tokens.yaml" "users" true) }}
  {{- if ne (dig "tls" "mode" "" $values.config) "required" }}
    {{- $_ := set $config.api "node_key_file" "/etc/paxosd/node.key" }}
  {{- end }}
{{- end }}
{{- if not (dig "api" "tokens_file" "" $values.config) }}
  {{- $_ := set $config.api "admin_calls" true }}
{{- end }}
{{- if $values.archiver.enabled }}
  {{- $_ := set $config "backup" (dict "max_age_s" 120) }}
{{- end }}
{{- $context := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") "runAsUser" 65532 "runAsGroup" 65532 "fsGroup" 65532 }}

{{- $record := include "paxosd.given" $values | fromJson }}
{{- range $path, $digest := include "paxosd.digests" (dict "config" $config "podSecurityContext" $context) | fromJson }}
  {{- if eq (get $record $path) $digest }}{{ $_ := unset $record $path }}{{ end }}
{{- end }}
{{- toJson $record }}
{{- end }}

{{/* The values that the ConfigMap and the StatefulSet show. */}}
{{- define "paxosd.derivedFromMachines" -}}
{{- $config := include "paxosd.running" . | fromYaml }}
machines: {{ len $config.machines }}
clusterDomain: {{ regexReplaceAll "^[^.]+[.][^.]+[.]svc[.]" (first $config.machines).host "" | quote }}
config: {{ omit $config "machines" "data_dir" | toJson }}
{{- with $set := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "paxosd.name" .) }}
{{- $pod := .spec.template.spec }}
{{- $container := first $pod.containers }}
{{- /* A tag may be followed by a digest, which has a colon too. */}}
{{- $tag := regexFind ":[^:/@]+(@.*)?$" $container.image }}
image:
  repository: {{ trimSuffix $tag $container.image | quote }}
  {{- if ne (dig "metadata" "annotations" "paxosd-default-tag" "" $set) "true" }}
  tag: {{ trimPrefix ":" $tag | quote }}
  {{- end }}
  pullPolicy: {{ $container.imagePullPolicy }}
  pullSecrets: [{{ range $pod.imagePullSecrets }}{{ quote .name }}, {{ end }}]
resources: {{ toJson $container.resources }}
spread: {{ if $pod.affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution }}required{{ end }}
nodeSelector: {{ toJson $pod.nodeSelector }}
tolerations: {{ toJson $pod.tolerations }}
priorityClassName: {{ toJson $pod.priorityClassName }}
podAnnotations: {{ include "paxosd.keysFromHelm" (list $set .spec.template.metadata.annotations) }}
podSecurityContext: {{ toJson $pod.securityContext }}
platformAssignsUser: {{ lt (pick $pod.securityContext "runAsUser" "runAsGroup" "fsGroup" | len) 3 }}
{{- /* The TLS Secret comes first. One Secret may serve both purposes. */}}
{{- $secrets := list }}
{{- range (first $pod.volumes).projected.sources }}
  {{- with .secret }}{{ $secrets = append $secrets .name }}{{ end }}
{{- end }}
{{- $hasTLS := and (dig "tls" "mode" "" $config) (dig "tls" "ca_file" "" $config) }}
tlsSecret: {{ if $hasTLS }}{{ first $secrets | toJson }}{{ end }}
tokensSecret: {{ if hasKey (default dict $config.api) (ternary "tokens_file" "users" (not $hasTLS)) }}{{ last $secrets | toJson }}{{ end }}
{{- end }}
{{- end }}

{{/* The values that the other objects show. */}}
{{- define "paxosd.derivedFromOthers" -}}
{{- $name := include "paxosd.name" . }}
{{- $namespace := .Release.Namespace }}
{{- with lookup "v1" "Service" $namespace $name }}
service:
  type: {{ .spec.type }}
  annotations: {{ include "paxosd.keysFromHelm" (list . .metadata.annotations) }}
{{- end }}
{{- /* A user who has switched it off may lack the permission to look it up. */}}
{{- if not (hasKey .Values "networkPolicy") }}
networkPolicy: {{ lookup "networking.k8s.io/v1" "NetworkPolicy" $namespace $name | empty | not }}
{{- end }}

{{- $archiver := lookup "apps/v1" "Deployment" $namespace (print $name "-archiver") }}
{{- if eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $archiver) .Release.Name }}
{{- $pod := $archiver.spec.template.spec }}
{{- $container := first $pod.containers }}
archiver:
  enabled: true
  envSecret: {{ (first $container.envFrom).secretRef.name | quote }}
  filesSecret: {{ (index (first $pod.volumes).projected.sources 1).secret.name | quote }}
  options: {{ slice $container.args 4 | toJson }}
  serviceAccountName: {{ toJson $pod.serviceAccountName }}
  resources: {{ toJson $container.resources }}
{{- end }}

{{- if lookup "apps/v1" "StatefulSet" $namespace $name | dig "metadata" "annotations" "paxosd-monitoring" "" | eq "true" }}
monitoring:
  enabled: true
  dashboard: {{ if lookup "v1" "ConfigMap" $namespace (print $name "-dashboard") }}given{{ end }}
  {{- if .Capabilities.APIVersions.Has "monitoring.coreos.com/v1" }}
  alerts: {{ if and (.Capabilities.APIVersions.Has "monitoring.coreos.com/v1/PrometheusRule") (lookup "monitoring.coreos.com/v1" "PrometheusRule" $namespace $name) }}given{{ end }}
  {{- with lookup "monitoring.coreos.com/v1" "ServiceMonitor" $namespace $name }}
  labels: {{ include "paxosd.keysFromHelm" (list . .metadata.labels) }}
  interval: {{ (first .spec.endpoints).interval }}
  tokenSecret: {{ first .spec.endpoints | dig "authorization" "credentials" "name" "" | quote }}
  {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{/*
Takes an object and some of its labels or annotations, and returns those that came from values, as
JSON. Others come from the chart, from Helm itself, or from tools such as `kubectl rollout restart`.
*/}}
{{- define "paxosd.keysFromHelm" -}}
{{- $managed := "" }}
{{- range (first .).metadata.managedFields }}
  {{- if contains "helm" .manager }}{{ $managed = print $managed (toJson .fieldsV1) }}{{ end }}
{{- end }}
{{- $found := dict }}
{{- range $key, $value := last . }}
  {{- $isAutomatic := regexMatch "^(meta.helm.sh/|helm.toolkit.fluxcd.io/|kubectl.kubernetes.io/restartedAt$|app.kubernetes.io/(name|instance|managed-by)$)" $key }}
  {{- if and (not $isAutomatic) (or (not $managed) (contains (print "f:" $key | quote) $managed)) }}
    {{- $_ := set $found $key $value }}
  {{- end }}
{{- end }}
{{- toJson $found }}
{{- end }}
