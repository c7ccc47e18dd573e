# A fourth acceptor. It votes when you add it to the ConfigMap. Only a cluster without the
# controller needs this file. For another node, change the name, NODE_ID and the port.

apiVersion: v1
kind: Service
metadata:
  name: acceptor4
  namespace: paxos
  labels:
    app: acceptor4
    role: acceptor
  annotations:
    argocd.argoproj.io/sync-options: Prune=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  publishNotReadyAddresses: true
  selector:
    app: acceptor4
    role: acceptor
  ports:
    - name: api
      port: 4004
      targetPort: api
    - name: monitor
      port: 8000
      targetPort: monitor
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: acceptor4-data
  namespace: paxos
  labels:
    app: acceptor4
    role: acceptor
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  accessModes:
    - ReadWriteOnce
  resources:
    requests:
      storage: 1Gi
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: acceptor4
  namespace: paxos
  labels:
    app: acceptor4
    role: acceptor
  annotations:
    argocd.argoproj.io/sync-options: Prune=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  replicas: 1
  strategy:
    type: Recreate
  revisionHistoryLimit: 3
  progressDeadlineSeconds: 900
  selector:
    matchLabels:
      app: acceptor4
      role: acceptor
  template:
    metadata:
      labels:
        app: acceptor4
        role: acceptor
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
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
                    role: acceptor
      containers:
        - name: paxosd
          image: paxos-node:latest
          imagePullPolicy: IfNotPresent
          args: [run]
          env:
            - name: PAXOSD_NAME
              value: acceptor4
            - name: NODE_ID
              value: "11"
            - name: NODE_ROLE
              value: acceptor
            - name: PAXOSD_CONFIG
              value: /etc/paxosd/cluster.yaml
            - name: PAXOSD__DATA_DIR
              value: /var/lib/paxosd
            - name: PAXOSD_CONTROLLER_DIR
              value: /etc/paxosd-controller
            - name: PAXOSD_DEFAULT_NODE_KEY_FILE
              value: /etc/paxosd-node-key/node.key
          ports:
            - name: api
              containerPort: 4004
            - name: monitor
              containerPort: 8000
          startupProbe:
            httpGet:
              path: /livez
              port: monitor
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: 300
          livenessProbe:
            httpGet:
              path: /livez
              port: monitor
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: monitor
            periodSeconds: 3
            timeoutSeconds: 3
            failureThreshold: 2
          # The limit covers the sum of all memory budgets in docs/reference/memory.md.
          resources:
            requests:
              cpu: 100m
              memory: 128Mi
            limits:
              cpu: "1"
              memory: 1536Mi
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
            - name: data
              mountPath: /var/lib/paxosd
            - name: controller
              mountPath: /etc/paxosd-controller
              readOnly: true
            - name: node-key
              mountPath: /etc/paxosd-node-key
              readOnly: true
      volumes:
        - name: config
          configMap:
            name: paxos-config
        - name: data
          persistentVolumeClaim:
            claimName: acceptor4-data
        - name: controller
          projected:
            sources:
              - configMap: {name: paxos-accepted, optional: true}
              - configMap: {name: paxos-controller, optional: true}
        - name: node-key
          secret:
            secretName: paxos-node-key
            items: [{key: token, path: node.key}]
