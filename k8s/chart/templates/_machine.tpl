{{/* The pod of a machine. */}}
{{- define "paxosd.machine" -}}
metadata:
  labels:
    {{- include "paxosd.machineLabels" . | nindent 4 }}
  {{- with .Values.podAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  {{- include "paxosd.pod" . | nindent 2 }}
  {{- $machines := dict "matchLabels" (include "paxosd.machineLabels" . | fromYaml) | toJson }}
  affinity:
    podAntiAffinity:
      {{- if eq (toString .Values.spread) "required" }}
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: kubernetes.io/hostname
          labelSelector: {{ $machines }}
      {{- end }}
      preferredDuringSchedulingIgnoredDuringExecution:
        {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
        - weight: 100
          podAffinityTerm:
            topologyKey: {{ . }}
            labelSelector: {{ $machines }}
        {{- end }}
  containers:
    - name: paxosd
      {{- include "paxosd.container" . | nindent 6 }}
      args: [run]
      env:
        - name: PAXOSD_NAME
          valueFrom:
            fieldRef: {fieldPath: metadata.name}
        - {{ include "paxosd.nodeKeyVariable" . }}
      ports:
        - {name: client, containerPort: 6001}
        - {name: peer, containerPort: 7001}
      # The learner takes longest to start. A node that fails ends the whole process.
      startupProbe:
        httpGet: {path: /learner/livez, port: client}
        periodSeconds: 2
        timeoutSeconds: 3
        failureThreshold: 300
      # It waits a minute, because a restart does not help a machine that is only overloaded.
      livenessProbe:
        httpGet: {path: /learner/livez, port: client}
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 6
      # This asks all four nodes. So an update or a drain goes on only when the acceptor votes
      # and the learner has caught up. The delay lets the other machines connect first.
      readinessProbe:
        exec:
          command: [/usr/local/bin/paxosd, health]
        initialDelaySeconds: 5
        periodSeconds: 5
        timeoutSeconds: 10
        failureThreshold: 2
      # Callers still arrive for a moment after the pod has left their Service.
      lifecycle:
        preStop:
          exec:
            command: [/usr/local/bin/paxosd, sleep, "3"]
      resources: {{ toJson .Values.resources }}
      volumeMounts:
        - {name: config, mountPath: /etc/paxosd, readOnly: true}
        - {name: data, mountPath: /var/lib/paxosd}
  volumes:
    {{- include "paxosd.files" . | nindent 4 }}
{{- end }}

{{- define "paxosd.machineDigest" -}}
{{ include "paxosd.machine" . | fromYaml | toJson | sha256sum }}
{{- end }}

{{/* The claim of a machine. */}}
{{- define "paxosd.claim" -}}
accessModes: [{{ .Values.volume.accessMode }}]
{{- with .Values.volume.storageClass }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests: {storage: {{ .Values.volume.size }}}
{{- end }}
