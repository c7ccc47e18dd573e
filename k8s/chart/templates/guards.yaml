{{- /* Refuses an upgrade that would harm the running cluster. It makes no object. */}}
{{- $name := include "paxosd.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $old := include "paxosd.running" . | fromYaml }}
{{- $new := include "paxosd.config" . | fromYaml }}
{{- $faults := list }}

{{- $ready := include "paxosd.readyMachines" . | fromJsonArray }}
{{- $down := list }}
{{- range $old.machines }}
  {{- if not (has .name $ready) }}
    {{- $down = append $down .name }}
  {{- end }}
{{- end }}

{{- /* If no pod is ready, the upgrade can only be a repair; see replace.yaml. */}}
{{- if $ready }}
  {{- /*
  Kubernetes replaces the last pod first, and waits until it is ready. With `Parallel`, it does not
  wait for the pods with lower numbers. So only the last pod may be down, as it is after a wrong image.
  If this upgrade deletes that pod, nothing waits for it.
  */}}
  {{- if le (len $old.machines) (len $new.machines) }}
    {{- $down = without $down (last $old.machines).name }}
  {{- end }}
  {{- if and $down (include "paxosd.restarts" .) }}
    {{- $faults = append $faults (printf "it restarts the pods while %s is not ready, which can take the quorum. Wait for that pod, or use `helm rollback`" (first $down)) }}
  {{- end }}

  {{- if ne (first $old.machines).host (first $new.machines).host }}
    {{- $faults = append $faults "it changes clusterDomain, although the machines reach each other" }}
  {{- end }}

  {{- /*
  Volumes that are older than the release may hold any limits, so only the nodes can judge a change.
  The name is known even then, because a node does not start with another name.
  */}}
  {{- $installed := (lookup "v1" "ConfigMap" $namespace $name).metadata.creationTimestamp }}
  {{- $claim := lookup "v1" "PersistentVolumeClaim" $namespace (print "data-" (first $ready)) }}
  {{- $hasOlderVolumes := lt (dig "metadata" "creationTimestamp" $installed $claim) $installed }}
  {{- $formedWith := include "paxosd.formedWith" . | fromJson }}
  {{- $before := include "paxosd.fixedSettings" $old | fromJson }}
  {{- range $setting, $value := include "paxosd.fixedSettings" $new | fromJson }}
    {{- $formed := get $formedWith $setting }}
    {{- $isKnown := or (not $hasOlderVolumes) (eq $setting "cluster.name") }}
    {{- if and $isKnown (not (has $value (append $formed (get $before $setting)))) }}
      {{- $faults = append $faults (printf "config.%s was fixed at the installation; keep %s, unless `paxosd why` names another value" $setting (last $formed | toJson)) }}
    {{- end }}
  {{- end }}

  {{- /* The first new pod would not understand the others. */}}
  {{- $hadTLS := dig "tls" "ca_file" "" $old }}
  {{- if and (not $hadTLS) .Values.tlsSecret (eq $new.tls.mode "required") }}
    {{- $faults = append $faults "TLS needs two upgrades: first with config.tls.mode=optional" }}
  {{- end }}
  {{- $addsKey := and $new.api.node_key_file (not (dig "api" "node_key_file" "" $old)) }}
  {{- if and $addsKey (or $new.api.tokens_file (include "paxosd.restarts" .)) }}
    {{- $faults = append $faults "tokens need three upgrades: see \"Add tokens later\" in docs/operate/helm.md" }}
  {{- end }}

  {{- /* `paxosd check` only warns of a file that is missing. */}}
  {{- $files := dict }}
  {{- range list .Values.tlsSecret .Values.tokensSecret | compact }}
    {{- $files = merge $files (lookup "v1" "Secret" $namespace . | dig "data" dict) }}
  {{- end }}
  {{- range $key, $path := merge dict $new.api (default dict $new.tls) }}
    {{- if and (hasSuffix "_file" $key) $path }}
      {{- $file := toString $path | trimPrefix "/etc/paxosd/" | replace "{machine}" (first $ready) }}
      {{- if not (or (hasKey $files $file) (contains "{" $file)) }}
        {{- $faults = append $faults (printf "neither tlsSecret nor tokensSecret names a Secret with %s" $file) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}

{{- /* Kubernetes keeps a deleted claim only as long as its pod exists. */}}
{{- $set := lookup "apps/v1" "StatefulSet" $namespace $name }}
{{- $endsAll := or (include "paxosd.restarts" .) (include "paxosd.replacesAll" .) }}
{{- range until (dig "spec" "replicas" 0 $set | int) }}
  {{- $pod := printf "%s-%d" $name (add1 .) }}
  {{- if or $endsAll (ge . (len $new.machines)) }}
    {{- if lookup "v1" "PersistentVolumeClaim" $namespace (print "data-" $pod) | dig "metadata" "deletionTimestamp" "" }}
      {{- $faults = append $faults (printf "it ends the pod %[1]s, whose claim data-%[1]s is being deleted. The data of that volume is gone when the pod ends. A backup saves it: `kubectl exec -n %[2]s %[1]s -- paxosd backup - > FILE`. If the loss is intended, go on with `kubectl delete pod -n %[2]s %[1]s`, and wait until the new pod is ready" $pod $namespace) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- with $set | dig "metadata" "annotations" "paxosd-volume" "" }}
  {{- if ne . (toJson $.Values.volume) }}
    {{- $faults = append $faults (printf "the values under `volume` cannot change; keep %s" .) }}
  {{- end }}
{{- end }}

{{- if and .Release.IsUpgrade (not $old) }}
  {{- range (lookup "apps/v1" "StatefulSet" $namespace "").items }}
    {{- $isOurs := eq (dig "annotations" "meta.helm.sh/release-name" "" .metadata) $.Release.Name }}
    {{- if and $isOurs (eq (dig "labels" "app.kubernetes.io/name" "" .metadata) "paxosd") (ne .metadata.name $name) }}
      {{- $faults = append $faults (printf "%s would be a new, empty cluster; keep fullnameOverride=%s" $name .metadata.name) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- /* A plain switch would stay on, because of --reuse-values. */}}
{{- if and $faults (ne (int .Values.forceRevision) .Release.Revision) }}
  {{- fail (printf "this upgrade is refused:\n- %s\nIf you are sure, set the value forceRevision=%d." (join "\n- " $faults) .Release.Revision) }}
{{- end }}
