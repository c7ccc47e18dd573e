---
apiVersion: v1
kind: Service
metadata:
  name: {{name}}
  namespace: paxos
  labels:
    app: {{name}}
    role: {{role}}
{{if acceptor learner}}
  annotations:
    # A GitOps tool must not delete a member. The controller stops it when the members have changed.
    argocd.argoproj.io/sync-options: Prune=false
    kustomize.toolkit.fluxcd.io/prune: disabled
{{end}}
spec:
  # The name by which the others find this node, also before it is ready: it becomes ready only
  # once they have spoken to it.
  publishNotReadyAddresses: true
  selector:
    app: {{name}}
    role: {{role}}
  ports:
    - name: api
      port: {{api_port}}
      targetPort: api
    - name: monitor
      port: {{monitor_port}}
      targetPort: monitor
{{if acceptor learner}}
---
# If this volume is lost, the node joins again with an empty one. Never put back an old copy, or
# that of another node.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{name}}-data
  namespace: paxos
  labels:
    app: {{name}}
    role: {{role}}
  annotations:
    # A GitOps tool must never delete the data, which may be the last copy.
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  accessModes:
    - ReadWriteOnce
  resources:
    requests:
{{if acceptor}}
      # Twice what the journal may grow to (journal.max_bytes), and segments kept ready for reuse.
      storage: 1Gi
{{if learner}}
      # What docs/operate/sizing.md asks for `keys.max_bytes`. The list comes on top, and grows
      # until `learner.retain_bytes` limits it: watch how full the volume is.
      storage: 5Gi
{{end}}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{name}}
  namespace: paxos
  labels:
    app: {{name}}
    role: {{role}}
  annotations:
    # The controller copies, restarts and deletes only the Deployments with this mark.
    paxosd-generated: "true"
{{if acceptor learner}}
    argocd.argoproj.io/sync-options: Prune=false
    kustomize.toolkit.fluxcd.io/prune: disabled
{{end}}
spec:
  replicas: 1
  # Never two pods of one identity: the old one ends before the new one starts.
  strategy:
    type: Recreate
  revisionHistoryLimit: 3
{{if acceptor learner}}
  # Longer than startupProbe waits; else `kubectl rollout status` gives up on a node that is still
  # reading its disk.
  progressDeadlineSeconds: {{progress_s}}
{{end}}
  selector:
    matchLabels:
      app: {{name}}
      role: {{role}}
  template:
    metadata:
      labels:
        app: {{name}}
        role: {{role}}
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
{{if acceptor learner}}
        # Makes the volume writable for that user, once and not at every start.
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
{{end}}
        seccompProfile:
          type: RuntimeDefault
{{if acceptor}}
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
{{end}}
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
              value: {{name}}
            - name: NODE_ID
              value: "{{id}}"
            - name: NODE_ROLE
              value: {{role}}
            - name: PAXOSD_CONFIG
              value: /etc/paxosd/cluster.yaml
{{if acceptor learner}}
            - name: PAXOSD__DATA_DIR
              value: /var/lib/paxosd
{{end}}
            - name: PAXOSD_CONTROLLER_DIR
              value: /etc/paxosd-controller
            - name: PAXOSD_DEFAULT_NODE_KEY_FILE
              value: /etc/paxosd-node-key/node.key
          ports:
            - name: api
              containerPort: {{api_port}}
            - name: monitor
              containerPort: {{monitor_port}}
{{if proposer learner client}}
          # Callers still reach a pod for a moment after Kubernetes has decided to stop it. It goes
          # on serving until then, so nobody meets a closed port. The image has no shell with a
          # `sleep`.
          lifecycle:
            preStop:
              exec:
                command: [/usr/local/bin/paxosd, sleep, "3"]
{{end}}
          # A busy machine may start all nodes at once. One with a volume first replays its log, and
          # a learner with a damaged checkpoint all of it.
          startupProbe:
            httpGet:
              path: /livez
              port: monitor
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: {{startup_probes}}
          # The event loop has stood still for 30 s: only then does a new start help. The node
          # itself waits 1 s for its loop, so the probe waits longer.
          livenessProbe:
            httpGet:
              path: /livez
              port: monitor
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 6
{{if proposer}}
          # Ready once it knows the formed cluster, led or not.
{{if acceptor}}
          # Ready while it votes.
{{if learner}}
          # Ready while it is caught up with what was chosen.
{{if client}}
          # Ready also without a quorum, so that callers get a clear 503 and no closed port.
{{end}}
          readinessProbe:
            httpGet:
              path: /readyz
              port: monitor
            periodSeconds: 3
            timeoutSeconds: 3
            failureThreshold: 2
{{if proposer}}
          # Idle it uses 25 MiB. What may wait in it (client.in_flight_bytes_max of its own callers,
          # proposer.queue_bytes_max of the others) was seen to take 0.9 GB.
{{if acceptor}}
          # Idle it uses 25 MiB. Votes that learners have not taken over stay in memory, small ones
          # at up to three times their bytes in the journal (journal.max_bytes).
{{if learner}}
          # Idle it uses 25 MiB. A full memory of idempotency keys (limits.idempotency_window) takes
          # some 0.6 GB, with the copy of it for a checkpoint.
{{if client}}
          # Idle it uses 25 MiB. What may be in flight (client.in_flight_bytes_max) was seen to take
          # 0.6 GB.
{{end}}
          # The limit covers the sum of all memory budgets in docs/reference/memory.md.
          resources:
            requests:
              cpu: {{cpu}}
              memory: {{memory}}
            limits:
              cpu: "1"
              memory: {{memory_max}}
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
{{if acceptor learner}}
            - name: data
              mountPath: /var/lib/paxosd
{{end}}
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
{{if acceptor learner}}
        - name: data
          persistentVolumeClaim:
            claimName: {{name}}-data
{{end}}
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
