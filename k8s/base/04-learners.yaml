# Written by `paxosd manifests`. Put your changes into an overlay. Checksum: d43fb66a
# The learners: each keeps all values in order on its volume, and serves reads.
# Only the first node has comments. The others differ in name, id and ports.

# Any learner that is ready.
apiVersion: v1
kind: Service
metadata:
  name: learner-services
  namespace: paxos
  labels:
    role: learner
spec:
  selector:
    role: learner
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
  name: learner1
  namespace: paxos
  labels:
    app: learner1
    role: learner
  annotations:
    # A GitOps tool must not delete a member. The controller stops it when the members have changed.
    argocd.argoproj.io/sync-options: Prune=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  # The name by which the others find this node, also before it is ready: it becomes ready only
  # once they have spoken to it.
  publishNotReadyAddresses: true
  selector:
    app: learner1
    role: learner
  ports:
    - name: api
      port: 5001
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
  name: learner1-data
  namespace: paxos
  labels:
    app: learner1
    role: learner
  annotations:
    # A GitOps tool must never delete the data, which may be the last copy.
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
apiVersion: apps/v1
kind: Deployment
metadata:
  name: learner1
  namespace: paxos
  labels:
    app: learner1
    role: learner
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
  progressDeadlineSeconds: 2100
  selector:
    matchLabels:
      app: learner1
      role: learner
  template:
    metadata:
      labels:
        app: learner1
        role: learner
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
              value: learner1
            - name: NODE_ID
              value: "7"
            - name: NODE_ROLE
              value: learner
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
              containerPort: 5001
            - name: monitor
              containerPort: 8000
          # Callers still reach a pod for a moment after Kubernetes has decided to stop it. It goes
          # on serving until then, so nobody meets a closed port. The image has no shell with a
          # `sleep`.
          lifecycle:
            preStop:
              exec:
                command: [/usr/local/bin/paxosd, sleep, "3"]
          # A busy machine may start all nodes at once. One with a volume first replays its log, and
          # a learner with a damaged checkpoint all of it.
          startupProbe:
            httpGet:
              path: /livez
              port: monitor
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: 900
          # The event loop has stood still for 30 s: only then does a new start help. The node
          # itself waits 1 s for its loop, so the probe waits longer.
          livenessProbe:
            httpGet:
              path: /livez
              port: monitor
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 6
          # Ready while it is caught up with what was chosen.
          readinessProbe:
            httpGet:
              path: /readyz
              port: monitor
            periodSeconds: 3
            timeoutSeconds: 3
            failureThreshold: 2
          # Idle it uses 25 MiB. A full memory of idempotency keys (limits.idempotency_window) takes
          # some 0.6 GB, with the copy of it for a checkpoint.
          # The limit covers the sum of all memory budgets in docs/reference/memory.md.
          resources:
            requests:
              cpu: 100m
              memory: 128Mi
            limits:
              cpu: "1"
              memory: 2304Mi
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
            claimName: learner1-data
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
  name: learner2
  namespace: paxos
  labels:
    app: learner2
    role: learner
  annotations:
    argocd.argoproj.io/sync-options: Prune=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  publishNotReadyAddresses: true
  selector:
    app: learner2
    role: learner
  ports:
    - name: api
      port: 5002
      targetPort: api
    - name: monitor
      port: 8000
      targetPort: monitor
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: learner2-data
  namespace: paxos
  labels:
    app: learner2
    role: learner
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  accessModes:
    - ReadWriteOnce
  resources:
    requests:
      storage: 5Gi
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: learner2
  namespace: paxos
  labels:
    app: learner2
    role: learner
  annotations:
    paxosd-generated: "true"
    argocd.argoproj.io/sync-options: Prune=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  replicas: 1
  strategy:
    type: Recreate
  revisionHistoryLimit: 3
  progressDeadlineSeconds: 2100
  selector:
    matchLabels:
      app: learner2
      role: learner
  template:
    metadata:
      labels:
        app: learner2
        role: learner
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
      containers:
        - name: paxosd
          image: paxos-node:latest
          imagePullPolicy: IfNotPresent
          args: [run]
          env:
            - name: PAXOSD_NAME
              value: learner2
            - name: NODE_ID
              value: "8"
            - name: NODE_ROLE
              value: learner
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
              containerPort: 5002
            - name: monitor
              containerPort: 8000
          lifecycle:
            preStop:
              exec:
                command: [/usr/local/bin/paxosd, sleep, "3"]
          startupProbe:
            httpGet:
              path: /livez
              port: monitor
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: 900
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
              memory: 2304Mi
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
            claimName: learner2-data
        - name: controller
          projected:
            sources:
              - configMap: {name: paxos-accepted, optional: true}
              - configMap: {name: paxos-controller, optional: true}
        - name: node-key
          secret:
            secretName: paxos-node-key
            items: [{key: token, path: node.key}]
