# The four nodes of one machine. k8s/base/03-acceptors.yaml explains the settings that both have.
apiVersion: v1
kind: Service
metadata:
  name: machine
spec:
  publishNotReadyAddresses: true
  selector:
    role: machine
  ports:
    - {name: proposer, port: 3001}
    - {name: acceptor, port: 4001}
    - {name: learner, port: 5001}
    - {name: client, port: 6001}
    - {name: proposer-monitor, port: 8001}
    - {name: acceptor-monitor, port: 8002}
    - {name: learner-monitor, port: 8003}
    - {name: client-monitor, port: 8004}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      # 1 GiB for the acceptor, and what docs/operate/sizing.md asks for the learner.
      storage: 6Gi
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: machine
  labels:
    role: machine
spec:
  replicas: 1
  strategy:
    type: Recreate
  revisionHistoryLimit: 3
  progressDeadlineSeconds: 900
  selector:
    matchLabels:
      role: machine
  template:
    metadata:
      labels:
        role: machine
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
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    role: machine
      containers:
        - name: paxosd
          image: paxos-node:latest
          imagePullPolicy: IfNotPresent
          args: [run, --host, $(MACHINE)]
          env:
            - name: MACHINE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['app']
          # The learner takes longest to start. A node that fails ends the whole process.
          startupProbe:
            httpGet: {path: /livez, port: 8003}
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /livez, port: 8003}
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 6
          # Ready while its acceptor votes, so that the disruption budget keeps a quorum.
          readinessProbe:
            httpGet: {path: /readyz, port: 8002}
            periodSeconds: 3
            timeoutSeconds: 3
            failureThreshold: 2
          # Callers still arrive for a moment after the pod has left its Services.
          lifecycle:
            preStop:
              exec:
                command: [/usr/local/bin/paxosd, sleep, "3"]
          # The limit covers the sum of all memory budgets in docs/reference/memory.md.
          resources:
            requests: {cpu: 200m, memory: 256Mi}
            limits: {cpu: "2", memory: 4608Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: config, mountPath: /etc/paxosd, readOnly: true}
            - {name: data, mountPath: /var/lib/paxosd}
      volumes:
        - name: config
          configMap:
            name: paxos-config
        - name: data
          persistentVolumeClaim:
            claimName: data
