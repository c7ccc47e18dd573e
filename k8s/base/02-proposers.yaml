# Written by `paxosd manifests`. Put your changes into an overlay. Checksum: 8d68b4aa
# The proposers: one of them leads, and puts the commands in order. They keep nothing on disk.
# Only the first node has comments. The others differ in name, id and ports.

# Any proposer that is ready.
apiVersion: v1
kind: Service
metadata:
  name: proposer-services
  namespace: paxos
  labels:
    role: proposer
spec:
  selector:
    role: proposer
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
  name: proposer1
  namespace: paxos
  labels:
    app: proposer1
    role: proposer
spec:
  # The name by which the others find this node, also before it is ready: it becomes ready only
  # once they have spoken to it.
  publishNotReadyAddresses: true
  selector:
    app: proposer1
    role: proposer
  ports:
    - name: api
      port: 3001
      targetPort: api
    - name: monitor
      port: 8000
      targetPort: monitor
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: proposer1
  namespace: paxos
  labels:
    app: proposer1
    role: proposer
  annotations:
    # The controller copies, restarts and deletes only the Deployments with this mark.
    paxosd-generated: "true"
spec:
  replicas: 1
  # Never two pods of one identity: the old one ends before the new one starts.
  strategy:
    type: Recreate
  revisionHistoryLimit: 3
  selector:
    matchLabels:
      app: proposer1
      role: proposer
  template:
    metadata:
      labels:
        app: proposer1
        role: proposer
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
              value: proposer1
            - name: NODE_ID
              value: "1"
            - name: NODE_ROLE
              value: proposer
            - name: PAXOSD_CONFIG
              value: /etc/paxosd/cluster.yaml
            - name: PAXOSD_CONTROLLER_DIR
              value: /etc/paxosd-controller
            - name: PAXOSD_DEFAULT_NODE_KEY_FILE
              value: /etc/paxosd-node-key/node.key
          ports:
            - name: api
              containerPort: 3001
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
            failureThreshold: 60
          # The event loop has stood still for 30 s: only then does a new start help. The node
          # itself waits 1 s for its loop, so the probe waits longer.
          livenessProbe:
            httpGet:
              path: /livez
              port: monitor
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 6
          # Ready once it knows the formed cluster, led or not.
          readinessProbe:
            httpGet:
              path: /readyz
              port: monitor
            periodSeconds: 3
            timeoutSeconds: 3
            failureThreshold: 2
          # Idle it uses 25 MiB. What may wait in it (client.in_flight_bytes_max of its own callers,
          # proposer.queue_bytes_max of the others) was seen to take 0.9 GB.
          # The limit covers the sum of all memory budgets in docs/reference/memory.md.
          resources:
            requests:
              cpu: 50m
              memory: 64Mi
            limits:
              cpu: "1"
              memory: 1Gi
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
  name: proposer2
  namespace: paxos
  labels:
    app: proposer2
    role: proposer
spec:
  publishNotReadyAddresses: true
  selector:
    app: proposer2
    role: proposer
  ports:
    - name: api
      port: 3002
      targetPort: api
    - name: monitor
      port: 8000
      targetPort: monitor
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: proposer2
  namespace: paxos
  labels:
    app: proposer2
    role: proposer
  annotations:
    paxosd-generated: "true"
spec:
  replicas: 1
  strategy:
    type: Recreate
  revisionHistoryLimit: 3
  selector:
    matchLabels:
      app: proposer2
      role: proposer
  template:
    metadata:
      labels:
        app: proposer2
        role: proposer
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: paxosd
          image: paxos-node:latest
          imagePullPolicy: IfNotPresent
          args: [run]
          env:
            - name: PAXOSD_NAME
              value: proposer2
            - name: NODE_ID
              value: "2"
            - name: NODE_ROLE
              value: proposer
            - name: PAXOSD_CONFIG
              value: /etc/paxosd/cluster.yaml
            - name: PAXOSD_CONTROLLER_DIR
              value: /etc/paxosd-controller
            - name: PAXOSD_DEFAULT_NODE_KEY_FILE
              value: /etc/paxosd-node-key/node.key
          ports:
            - name: api
              containerPort: 3002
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
            failureThreshold: 60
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
              cpu: 50m
              memory: 64Mi
            limits:
              cpu: "1"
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
  name: proposer3
  namespace: paxos
  labels:
    app: proposer3
    role: proposer
spec:
  publishNotReadyAddresses: true
  selector:
    app: proposer3
    role: proposer
  ports:
    - name: api
      port: 3003
      targetPort: api
    - name: monitor
      port: 8000
      targetPort: monitor
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: proposer3
  namespace: paxos
  labels:
    app: proposer3
    role: proposer
  annotations:
    paxosd-generated: "true"
spec:
  replicas: 1
  strategy:
    type: Recreate
  revisionHistoryLimit: 3
  selector:
    matchLabels:
      app: proposer3
      role: proposer
  template:
    metadata:
      labels:
        app: proposer3
        role: proposer
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: paxosd
          image: paxos-node:latest
          imagePullPolicy: IfNotPresent
          args: [run]
          env:
            - name: PAXOSD_NAME
              value: proposer3
            - name: NODE_ID
              value: "3"
            - name: NODE_ROLE
              value: proposer
            - name: PAXOSD_CONFIG
              value: /etc/paxosd/cluster.yaml
            - name: PAXOSD_CONTROLLER_DIR
              value: /etc/paxosd-controller
            - name: PAXOSD_DEFAULT_NODE_KEY_FILE
              value: /etc/paxosd-node-key/node.key
          ports:
            - name: api
              containerPort: 3003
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
            failureThreshold: 60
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
              cpu: 50m
              memory: 64Mi
            limits:
              cpu: "1"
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
        - name: controller
          projected:
            sources:
              - configMap: {name: paxos-accepted, optional: true}
              - configMap: {name: paxos-controller, optional: true}
        - name: node-key
          secret:
            secretName: paxos-node-key
            items: [{key: token, path: node.key}]
