{{- $name := include "paxosd.name" . -}}
{{- if .Values.archiver.enabled -}}
# Continuous backup. This pod gets no key of a machine.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-archiver
  {{- include "paxosd.metadata" . | nindent 2 }}
spec:
  replicas: 1
  selector:
    matchLabels:
      {{- include "paxosd.labels" . | nindent 6 }}
      app.kubernetes.io/component: archiver
  template:
    metadata:
      labels:
        {{- include "paxosd.labels" . | nindent 8 }}
        app.kubernetes.io/component: archiver
      {{- with .Values.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "paxosd.pod" . | nindent 6 }}
      {{- with .Values.archiver.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      containers:
        - name: paxosd
          {{- include "paxosd.container" . | nindent 10 }}
          args:
            - archive
            - run
            - $(ARCHIVE)
            - --key-file=/etc/paxosd/archive.key
            {{- range .Values.archiver.options }}
            - {{ quote . }}
            {{- end }}
          envFrom:
            - secretRef: {name: {{ quote .Values.archiver.envSecret }}}
          {{- if .Values.tokensSecret }}
          env:
            - {name: PAXOSD_TOKEN_FILE, value: /etc/paxosd/archive.token}
          {{- end }}
          resources: {{ toJson .Values.archiver.resources }}
          volumeMounts:
            - {name: config, mountPath: /etc/paxosd, readOnly: true}
      volumes:
        - name: config
          projected:
            defaultMode: 0440
            sources:
              - configMap: {name: {{ $name }}}
              - secret: {name: {{ quote .Values.archiver.filesSecret }}}
              {{- with .Values.tlsSecret }}
              - secret:
                  name: {{ quote . }}
                  items: [{key: ca.crt, path: ca.crt}]
              {{- end }}
{{- end }}
