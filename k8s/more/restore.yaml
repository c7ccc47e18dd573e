# Restores the backup of backup.yaml into a new volume for learner1. Use it while no node runs:
# docs/operate/kubernetes.md, "Back up and restore". If your volumes need a storage class, add it
# here too.

apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: learner1-data
  namespace: paxos
  labels:
    app: learner1
    role: learner
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  accessModes:
    - ReadWriteOnce
  resources:
    requests:
      # What docs/operate/sizing.md asks for `keys.max_bytes`. The list comes on top, and grows
      # until `learner.retain_bytes` limits it: watch how full the volume is.
      storage: 5Gi
---
apiVersion: batch/v1
kind: Job
metadata:
  name: restore
  namespace: paxos
  labels:
    app: restore
spec:
  backoffLimit: 0
  template:
    metadata:
      labels:
        app: restore
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: paxosd
          image: paxos-node:latest
          imagePullPolicy: IfNotPresent
          args: [restore, /backup/paxosd.backup]
          env:
            - name: PAXOSD_NAME
              value: learner1
            - name: PAXOSD_CONFIG
              value: /etc/paxosd/cluster.yaml
            - name: PAXOSD__DATA_DIR
              value: /var/lib/paxosd
          resources:
            requests:
              cpu: 50m
              memory: 64Mi
            limits:
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - name: config
              mountPath: /etc/paxosd
              readOnly: true
            - name: backup
              mountPath: /backup
              readOnly: true
            - name: data
              mountPath: /var/lib/paxosd
      volumes:
        - name: config
          configMap:
            name: paxos-config
        - name: backup
          persistentVolumeClaim:
            claimName: backup-data
        - name: data
          persistentVolumeClaim:
            claimName: learner1-data
