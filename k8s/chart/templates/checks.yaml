{{- /* Refuses the mistakes that values.schema.json cannot see or explain. It makes no object. */}}
{{- $name := include "paxosd.name" . }}
{{- $namespace := .Release.Namespace }}

{{- if not (regexMatch "^[a-z][a-z0-9-]{0,39}$" $name) }}
  {{- fail "the release name, or fullnameOverride, must begin with a letter, and have at most 40 letters, digits and hyphens" }}
{{- end }}

{{- if not (has (dig "listen_address" "::" (default dict .Values.config)) (list "::" "0.0.0.0")) }}
  {{- fail "remove config.listen_address: each pod has its own address" }}
{{- end }}

{{- range list "machines" "nodes" "name" "data_dir" }}
  {{- if hasKey (default dict $.Values.config) . }}
    {{- fail (printf "remove config.%s: the chart lists the machines and places their data" .) }}
  {{- end }}
{{- end }}

{{- with .Values.archiver }}
  {{- if and .enabled (not (and .envSecret .filesSecret)) }}
    {{- fail "the archiver needs two Secrets: set archiver.envSecret and archiver.filesSecret" }}
  {{- end }}
{{- end }}

{{- with .Values.monitoring }}
  {{- if and .enabled $.Values.tokensSecret (not .tokenSecret) }}
    {{- fail "Prometheus needs a token: set monitoring.tokenSecret" }}
  {{- end }}
  {{- if and .alerts (not (fromYaml .alerts).groups) }}
    {{- fail "monitoring.alerts has no rules: use --set-file monitoring.alerts=k8s/monitoring/alerts.yaml" }}
  {{- end }}
  {{- if and .dashboard (not (fromJson .dashboard).panels) }}
    {{- fail "monitoring.dashboard has no panels: use --set-file monitoring.dashboard=k8s/monitoring/dashboard.json" }}
  {{- end }}
{{- end }}

{{- /* The other checks look at the cluster, so `helm template` skips them. */}}
{{- $end := include "paxosd.machines" . | add1 | int }}

{{- with and .Values.tlsSecret (lookup "v1" "Secret" $namespace .Values.tlsSecret) }}
  {{- $files := default dict .data }}
  {{- $needed := list "ca.crt" }}
  {{- range untilStep 1 $end 1 }}
    {{- $needed = concat $needed (list (printf "%s-%d.crt" $name .) (printf "%s-%d.key" $name .)) }}
  {{- end }}
  {{- range $needed }}
    {{- if not (hasKey $files .) }}
      {{- fail (printf "the Secret %s lacks %s: make it with `paxosd certs`, and add it" $.Values.tlsSecret .) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- with include "paxosd.machinesBefore" . | int }}
  {{- range untilStep (add1 . | int) $end 1 }}
    {{- $claim := printf "data-%s-%d" $name . }}
    {{- if lookup "v1" "PersistentVolumeClaim" $namespace $claim }}
      {{- fail (printf "a new machine needs an empty volume, but %s exists. If `paxosd members` says that acceptor%d votes, use `helm rollback`. Otherwise run: kubectl delete pvc -n %s %s" $claim . $namespace $claim) }}
    {{- end }}
  {{- end }}
{{- end }}
