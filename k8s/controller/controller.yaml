# The controller follows each edit of the ConfigMap paxos-config. Nothing depends on it: while it is
# down, the cluster serves and pods restart.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: paxos-controller
  namespace: paxos
---
# Whoever may create Deployments can mount every Secret of the namespace. The controller cannot
# delete a volume claim, and cannot change the file.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: paxos-controller
  namespace: paxos
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [paxos-config]
    verbs: [get]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [paxos-accepted, paxos-controller]
    verbs: [get, update]
  # Kubernetes cannot limit `create` to a name.
  - apiGroups: [""]
    resources: [configmaps, events]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [paxos-rollout]
    verbs: [get, update]
  - apiGroups: [apps]
    resources: [deployments]
    verbs: [list, create, update, delete]
  - apiGroups: [""]
    resources: [services]
    verbs: [get, list, create, update, delete]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [list, create]
  # An annotation makes the kubelet refresh the file in a pod at once.
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list, patch]
  # It asks a node in the node's own pod if the Secret paxos-monitoring is not enough.
  - apiGroups: [""]
    resources: [pods/exec]
    verbs: [get, create]
  # It checks that the Secrets of a new node exist.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get]
  - apiGroups: [networking.k8s.io]
    resources: [ingresses]
    verbs: [list, update]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [list, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: paxos-controller
  namespace: paxos
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: paxos-controller
subjects:
  - kind: ServiceAccount
    name: paxos-controller
---
# A StatefulSet never runs two pods at once, and leaves the Deployments to the nodes.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: paxos-controller
  namespace: paxos
  labels:
    app: paxos-controller
spec:
  replicas: 1
  serviceName: paxos-controller
  # Otherwise a pod with a wrong image would never be replaced by the corrected one.
  podManagementPolicy: Parallel
  revisionHistoryLimit: 3
  selector:
    matchLabels:
      app: paxos-controller
  template:
    metadata:
      labels:
        app: paxos-controller
    spec:
      serviceAccountName: paxos-controller
      enableServiceLinks: false
      terminationGracePeriodSeconds: 5
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: paxosd
          # The image of the nodes. With another image, the controller only reports.
          image: paxos-node:latest
          imagePullPolicy: IfNotPresent
          args: [controller]
          resources:
            requests:
              cpu: 10m
              memory: 32Mi
            limits:
              cpu: "1"
              memory: 256Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - name: monitoring
              mountPath: /etc/paxosd-monitoring
              readOnly: true
      volumes:
        - name: monitoring
          secret:
            secretName: paxos-monitoring
            optional: true
