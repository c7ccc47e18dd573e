{{- $name := include "paxosd.name" . -}}
# Each pod is a machine, and has its name and number.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  {{- include "paxosd.metadata" . | nindent 2 }}
  # The next upgrade sees from these what it changes.
  annotations:
    paxosd-pod: {{ include "paxosd.machineDigest" . | quote }}
    paxosd-volume: {{ toJson .Values.volume | quote }}
    {{- include "paxosd.recordAnnotations" . | nindent 4 }}
    paxosd-formed-with: {{ include "paxosd.formedWith" . | quote }}
spec:
  replicas: {{ include "paxosd.machines" . }}
  ordinals: {start: 1}
  serviceName: {{ $name }}
  # At the first start, no machine is ready until all run. Updates still take one pod at a time.
  podManagementPolicy: Parallel
  # Otherwise a `kubectl scale` could delete the volumes of members.
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels:
      {{- include "paxosd.machineLabels" . | nindent 6 }}
  template:
    {{- include "paxosd.machine" . | nindent 4 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec:
        {{- include "paxosd.claim" . | nindent 8 }}
{{- /* With fewer machines, a budget would block every drain. */}}
{{- if ge (include "paxosd.machines" . | int) 3 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  {{- include "paxosd.metadata" . | nindent 2 }}
spec:
  # Kubernetes rounds up, so this is a majority.
  minAvailable: "51%"
  selector:
    matchLabels:
      {{- include "paxosd.machineLabels" . | nindent 6 }}
{{- end }}
