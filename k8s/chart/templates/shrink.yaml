{{- $name := include "paxosd.name" . -}}
{{- /*
Removes machines from the members before their pods stop, so that the quorum shrinks first.

If none of these pods is ready, there is no Job: after a failed growth, they are no members, and the
command would fail. If they are members, the new configuration removes them.
*/}}
{{- $leaving := list }}
{{- $isAnyReady := false }}
{{- range untilStep (int .Values.machines) (include "paxosd.machinesBefore" . | int) 1 }}
  {{- $pod := printf "%s-%d" $name (add1 .) }}
  {{- $leaving = append $leaving $pod }}
  {{- range lookup "v1" "Pod" $.Release.Namespace $pod | dig "status" "containerStatuses" list }}
    {{- $isAnyReady = or $isAnyReady (and (eq .name "paxosd") .ready) }}
  {{- end }}
{{- end }}
{{- if $isAnyReady -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-shrink
  {{- include "paxosd.metadata" . | nindent 2 }}
  annotations:
    helm.sh/hook: pre-upgrade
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
      containers:
        - name: paxosd
          {{- include "paxosd.container" . | nindent 10 }}
          args: [members, remove, --timeout-ms=60000, {{ join ", " $leaving }}]
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 256Mi}
          volumeMounts:
            - {name: config, mountPath: /etc/paxosd, readOnly: true}
      volumes:
        {{- include "paxosd.files" . | nindent 8 }}
{{- end }}
