# Continuous backup to S3. docs/operate/kubernetes.md says how to make the two Secrets.

apiVersion: apps/v1
kind: Deployment
metadata:
  name: archive
  namespace: paxos
  labels:
    app: archive
spec:
  replicas: 1
  selector:
    matchLabels:
      app: archive
  template:
    metadata:
      labels:
        app: archive
    spec:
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
          args: [archive, run, $(ARCHIVE), --key-file, /etc/paxosd-archive/archive.key]
          envFrom:
            - secretRef:
                name: paxos-archive
          resources:
            requests:
              cpu: 50m
              memory: 64Mi
            limits:
              memory: 256Mi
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
            - name: files
              mountPath: /etc/paxosd-archive
              readOnly: true
      volumes:
        - name: config
          configMap:
            name: paxos-config
        - name: files
          secret:
            secretName: paxos-archive-files
