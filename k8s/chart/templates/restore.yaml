{{- /* Restores into a new claim of the first machine. No release owns these objects. */}}
{{- $name := include "paxosd.name" . }}
{{- $restore := default dict .Values.restore }}
{{- if $restore.from }}
{{- if lookup "v1" "ConfigMap" .Release.Namespace "" }}
  {{- fail "restore.from is only for `helm template`: see \"Restore\" in docs/operate/helm.md" }}
{{- end }}
{{- if not (or $restore.claim (and .Values.archiver.envSecret .Values.archiver.filesSecret)) }}
  {{- fail "set restore.claim for a file, or archiver.envSecret and archiver.filesSecret for an archive" }}
{{- end }}
{{- $text := include "paxosd.config" . -}}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-{{ $name }}-1
  {{- include "paxosd.metadata" . | nindent 2 }}
    app.kubernetes.io/component: machine
spec:
  {{- include "paxosd.claim" . | nindent 2 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-restore
  {{- include "paxosd.metadata" . | nindent 2 }}
spec:
  backoffLimit: 0
  template:
    metadata:
      annotations: {{ merge (dict "paxosd-config" $text) (default dict .Values.podAnnotations) | toJson }}
    spec:
      {{- include "paxosd.pod" . | nindent 6 }}
      {{- with .Values.archiver.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      restartPolicy: Never
      containers:
        - name: paxosd
          {{- include "paxosd.container" . | nindent 10 }}
          args:
            - restore
            - {{ quote $restore.from }}
            - --name={{ $name }}-1
            {{- range $restore.options }}
            - {{ quote . }}
            {{- end }}
          {{- if not $restore.claim }}
            - --key-file=/backup/archive.key
          envFrom:
            - secretRef: {name: {{ quote .Values.archiver.envSecret }}}
          {{- end }}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: config, mountPath: /etc/paxosd, readOnly: true}
            - {name: backup, mountPath: /backup, readOnly: true}
            - {name: data, mountPath: /var/lib/paxosd}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: config
          downwardAPI:
            items:
              - path: cluster.yaml
                fieldRef: {fieldPath: "metadata.annotations['paxosd-config']"}
        - name: backup
          {{- if $restore.claim }}
          persistentVolumeClaim: {claimName: {{ quote $restore.claim }}}
          {{- else }}
          secret: {secretName: {{ quote .Values.archiver.filesSecret }}, defaultMode: 0440}
          {{- end }}
        - name: data
          persistentVolumeClaim: {claimName: data-{{ $name }}-1}
        - name: tmp
          emptyDir: {}
{{- end }}
