{{- /*
Lets the new image check the new configuration and Secrets, before Helm changes anything. The Job
also fails if Kubernetes cannot pull the image, or finds no host for the pod.
*/}}
{{- $name := include "paxosd.name" . }}
{{- $text := include "paxosd.config" . }}
{{- $before := omit (include "paxosd.running" . | fromYaml) "machines" }}
{{- $needsCertificates := and .Values.tlsSecret (gt (include "paxosd.machines" . | int) (include "paxosd.machinesBefore" . | int)) }}
{{- if or $needsCertificates (include "paxosd.restarts" .) (not (deepEqual $before (omit (fromYaml $text) "machines"))) -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-check
  {{- include "paxosd.metadata" . | nindent 2 }}
  annotations:
    {{- /* A parent chart may install what this pod needs, such as the Secret of its registry. */}}
    helm.sh/hook: {{ if not (contains "/charts/" .Template.BasePath) }}pre-install,{{ end }}pre-upgrade
    # Before the hooks of replace.yaml and shrink.yaml.
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 120
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels:
        {{- include "paxosd.labels" . | nindent 8 }}
        app.kubernetes.io/component: check
      annotations: {{ merge (dict "paxosd-config" $text) (default dict .Values.podAnnotations) | toJson }}
    spec:
      {{- include "paxosd.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: paxosd
          {{- include "paxosd.container" . | nindent 10 }}
          args: [check]
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 256Mi}
          volumeMounts:
            - {name: config, mountPath: /etc/paxosd, readOnly: true}
      volumes:
        - name: config
          projected:
            defaultMode: 0440
            sources:
              - downwardAPI:
                  items:
                    - path: cluster.yaml
                      fieldRef: {fieldPath: "metadata.annotations['paxosd-config']"}
              {{- /* A parent chart makes its Secrets after this Job. */}}
              {{- range list .Values.tlsSecret .Values.tokensSecret | compact | uniq }}
              - secret: {name: {{ quote . }}, optional: true}
              {{- end }}
{{- end }}
