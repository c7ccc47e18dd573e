# Written by `paxosd manifests`. Put your changes into an overlay. Checksum: b96e746e
# The acceptors: their votes decide, and their volumes are the memory of the cluster.
# Only the first node has comments. The others differ in name, id and ports.

# Any acceptor that is ready.
apiVersion: v1
kind: Service
metadata:
  name: acceptor-services
  namespace: paxos
  labels:
    role: acceptor
spec:
  selector:
    role: acceptor
  ports:
    - name: api
      port: 80
      targetPort: api
    - name: monitor
      port: 8000
      targetPort: monitor
---
apiVersion: v1
kind: Service
metadata:
  name: acceptor1
  namespace: paxos
  labels:
    app: acceptor1
    role: acceptor
  annotations:
    # A GitOps tool must not delete a member. The controller stops it when the members have changed.
    argocd.argoproj.io/sync-options: Prune=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  # The name by which the others find this node, also before it is ready: it becomes ready only
  # once they have spoken to it.
  publishNotReadyAddresses: true
  selector:
    app: acceptor1
    role: acceptor
  ports:
    - name: api
      port: 4001
      targetPort: api
    - name: monitor
      port: 8000
      targetPort: monitor
---
# If this volume is lost, the node joins again with an empty one. Never put back an old copy, or
# that of another node.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: acceptor1-data
  namespace: paxos
  labels:
    app: acceptor1
    role: acceptor
  annotations:
    # A GitOps tool must never delete the data, which may be the last copy.
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  accessModes:
    - ReadWriteOnce
  resources:
    requests:
      # Twice what the journal may grow to (journal.max_bytes), and segments kept ready for reuse.
      storage: 1Gi
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: acceptor1
  namespace: paxos
  labels:
    app: acceptor1
    role: acceptor
  annotations:
    # The controller copies, restarts and deletes only the Deployments with this mark.
    paxosd-generated: "true"
    argocd.argoproj.io/sync-options: Prune=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  replicas: 1
  # Never two pods of one identity: the old one ends before the new one starts.
  strategy:
    type: Recreate
  revisionHistoryLimit: 3
  # Longer than startupProbe waits; else `kubectl rollout status` gives up on a node that is still
  # reading its disk.
  progressDeadlineSeconds: 900
  selector:
    matchLabels:
      app: acceptor1
      role: acceptor
  template:
    metadata:
      labels:
        app: acceptor1
        role: acceptor
    spec:
      # It never asks the Kubernetes API, and variables such as CLIENT1_PORT only confuse people.
      automountServiceAccountToken: false
      enableServiceLinks: false
      # On SIGTERM, callers and tasks get 10 s. A leader first hands over: 17 s at the most.
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        # Makes the volume writable for that user, once and not at every start.
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      # A machine that dies should take one acceptor with it, not a majority.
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
          # An image that was built into the machine's own store is in no registry.
          imagePullPolicy: IfNotPresent
          args: [run]
          env:
            # Which of the nodes of the ConfigMap this is. NODE_ID and NODE_ROLE, as in the original
            # system, confirm the name. With PORT, the node would refuse an edit of its port.
            - name: PAXOSD_NAME
              value: acceptor1
            - name: NODE_ID
              value: "4"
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
              containerPort: 4001
            - name: monitor
              containerPort: 8000
          # A busy machine may start all nodes at once. One with a volume first replays its log, and
          # a learner with a damaged checkpoint all of it.
          startupProbe:
            httpGet:
              path: /livez
              port: monitor
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: 300
          # The event loop has stood still for 30 s: only then does a new start help. The node
          # itself waits 1 s for its loop, so the probe waits longer.
          livenessProbe:
            httpGet:
              path: /livez
              port: monitor
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 6
          # Ready while it votes.
          readinessProbe:
            httpGet:
              path: /readyz
              port: monitor
            periodSeconds: 3
            timeoutSeconds: 3
            failureThreshold: 2
          # Idle it uses 25 MiB. Votes that learners have not taken over stay in memory, small ones
          # at up to three times their bytes in the journal (journal.max_bytes).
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
          # What a node says when it refuses to start then stands in `kubectl describe pod`.
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            # The directory and not the file alone: a file mounted by subPath never sees a change.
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
            claimName: acceptor1-data
        # The last accepted file, from which the node starts if the ConfigMap has a mistake, and the
        # controller's report. Neither has to exist.
        - name: controller
          projected:
            sources:
              - configMap: {name: paxos-accepted, optional: true}
              - configMap: {name: paxos-controller, optional: true}
        - name: node-key
          secret:
            secretName: paxos-node-key
            items: [{key: token, path: node.key}]
---
apiVersion: v1
kind: Service
metadata:
  name: acceptor2
  namespace: paxos
  labels:
    app: acceptor2
    role: acceptor
  annotations:
    argocd.argoproj.io/sync-options: Prune=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  publishNotReadyAddresses: true
  selector:
    app: acceptor2
    role: acceptor
  ports:
    - name: api
      port: 4002
      targetPort: api
    - name: monitor
      port: 8000
      targetPort: monitor
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: acceptor2-data
  namespace: paxos
  labels:
    app: acceptor2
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
  name: acceptor2
  namespace: paxos
  labels:
    app: acceptor2
    role: acceptor
  annotations:
    paxosd-generated: "true"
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
      app: acceptor2
      role: acceptor
  template:
    metadata:
      labels:
        app: acceptor2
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
              value: acceptor2
            - name: NODE_ID
              value: "5"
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
              containerPort: 4002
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
            claimName: acceptor2-data
        - name: controller
          projected:
            sources:
              - configMap: {name: paxos-accepted, optional: true}
              - configMap: {name: paxos-controller, optional: true}
        - name: node-key
          secret:
            secretName: paxos-node-key
            items: [{key: token, path: node.key}]
---
apiVersion: v1
kind: Service
metadata:
  name: acceptor3
  namespace: paxos
  labels:
    app: acceptor3
    role: acceptor
  annotations:
    argocd.argoproj.io/sync-options: Prune=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  publishNotReadyAddresses: true
  selector:
    app: acceptor3
    role: acceptor
  ports:
    - name: api
      port: 4003
      targetPort: api
    - name: monitor
      port: 8000
      targetPort: monitor
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: acceptor3-data
  namespace: paxos
  labels:
    app: acceptor3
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
  name: acceptor3
  namespace: paxos
  labels:
    app: acceptor3
    role: acceptor
  annotations:
    paxosd-generated: "true"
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
      app: acceptor3
      role: acceptor
  template:
    metadata:
      labels:
        app: acceptor3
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
              value: acceptor3
            - name: NODE_ID
              value: "6"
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
              containerPort: 4003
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
            claimName: acceptor3-data
        - name: controller
          projected:
            sources:
              - configMap: {name: paxos-accepted, optional: true}
              - configMap: {name: paxos-controller, optional: true}
        - name: node-key
          secret:
            secretName: paxos-node-key
            items: [{key: token, path: node.key}]
