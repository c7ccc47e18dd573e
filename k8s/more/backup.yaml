# Makes a backup every night on a volume of its own, and keeps as many as fit, up to seven. The
# newest is paxosd.backup. The last backup of a previous cluster is never deleted, and the log of
# each Job names it. Copy the files to another place too: the volume may be lost with the rest.

apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: backup-data
  namespace: paxos
  labels:
    app: backup
spec:
  accessModes:
    - ReadWriteOnce
  resources:
    requests:
      storage: 4Gi
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: backup
  namespace: paxos
  labels:
    app: backup
spec:
  schedule: "30 2 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      template:
        metadata:
          labels:
            app: backup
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
              args: [backup, /backup/paxosd.backup, --keep=7]
              env:
                - name: PAXOSD_CONFIG
                  value: /etc/paxosd/cluster.yaml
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
          volumes:
            - name: config
              configMap:
                name: paxos-config
            - name: backup
              persistentVolumeClaim:
                claimName: backup-data
