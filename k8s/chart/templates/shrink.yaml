{{- $name := include "paxosd.name" . -}}
{{- /*
Removes machines from the members before their pods stop, so that the quorum shrinks first.

A machine that is no member refuses all callers, and the Service sends it callers as long as its pod
is ready. So there are two Jobs. The first removes the acceptors: the pods then fail their readiness
probes, but still serve. The second waits until they have left the Service, and removes the learners.

If none of these pods is ready, there is no Job: after a failed growth, they are no members, and the
command would fail. If they are members, the new configuration removes them.
*/}}
{{- $ready := include "paxosd.readyMachines" . | fromJsonArray }}
{{- $leaving := untilStep (include "paxosd.machines" . | add1 | int) (include "paxosd.machinesBefore" . | add1 | int) 1 }}
{{- $isAnyReady := false }}
{{- range $leaving }}
  {{- $isAnyReady = or $isAnyReady (has (printf "%s-%d" $name .) $ready) }}
{{- end }}
{{- if $isAnyReady }}
{{- range $step, $role := list "acceptor" "learner" }}
{{- with $ }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-shrink{{ if eq $role "learner" }}-learners{{ end }}
  {{- include "paxosd.metadata" . | nindent 2 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: {{ quote $step }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 2
  # It must not remove members long after Helm has given up.
  activeDeadlineSeconds: 240
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels:
        {{- include "paxosd.labels" . | nindent 8 }}
        app.kubernetes.io/component: shrink
      {{- with .Values.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "paxosd.pod" . | nindent 6 }}
      restartPolicy: Never
      {{- if eq $role "learner" }}
      initContainers:
        - name: drain
          {{- include "paxosd.container" . | nindent 10 }}
          # Two readiness probes take up to 10 seconds. The rest is for the proxies of the Service.
          args: [sleep, "15"]
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 256Mi}
      {{- end }}
      containers:
        - name: paxosd
          {{- include "paxosd.container" . | nindent 10 }}
          args: [members, remove, --timeout-ms=60000{{ range $leaving }}, {{ $role }}{{ . }}{{ end }}]
          env: [{{ include "paxosd.nodeKeyVariable" . }}]
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 256Mi}
          volumeMounts:
            - {name: config, mountPath: /etc/paxosd, readOnly: true}
      volumes:
        {{- include "paxosd.files" (dict "Values" .Values "Release" .Release "isHook" true) | nindent 8 }}
{{- end }}
{{- end }}
{{- end }}
