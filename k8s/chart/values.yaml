# The values of the chart, with their defaults. docs/operate/helm.md shows how to use them.
#
# A value that is commented out also shows its default. It is unset, so that the chart can tell an
# upgrade that asks for the default from an upgrade that forgets your own value.

# The number of pods, from 1 to 9. Three survive the loss of one, and five the loss of two.
# machines: 3

# The name of the cluster and its objects; by default that of the release. It cannot change later.
fullnameOverride: ""

image: {}
  # repository: paxos-node
  # tag: latest
  # pullPolicy: IfNotPresent
  # The names of Secrets for a private registry.
  # pullSecrets: []

# Any settings of config/cluster.yaml, except `machines`, `nodes`, `name` and `data_dir`.
config:
  keys:
    # This fits the volume and the memory limit below; see docs/operate/sizing.md.
    max_bytes: 576MiB

# The volume of each machine. Kubernetes refuses to change these values after the installation.
volume:
  size: 6Gi
  # Empty means the default class.
  storageClass: ""
  # ReadWriteOncePod is safer, and needs a CSI driver.
  accessMode: ReadWriteOnce

# The limit covers the sum of all memory budgets in docs/reference/memory.md.
resources:
  requests: {cpu: 200m, memory: 256Mi}
  limits: {memory: 4608Mi}

# With `required`, a machine waits for a host of its own. With `preferred`, machines may share one.
# spread: preferred

# These four are for all pods of the chart.
nodeSelector: {}
# tolerations: []
# priorityClassName: ""
podAnnotations: {}

# The pods run as user and group 65532. With true they name none, as OpenShift demands.
# platformAssignsUser: false
# These fields win, such as {runAsUser: 1000, runAsGroup: 1000, fsGroup: 1000}.
podSecurityContext: {}

# Lets the upgrade to this revision pass, although the chart refuses it. The refusal has the number.
forceRevision: 0

# The chart refuses an upgrade that drops a value that was given before. The refusal has a code that
# confirms dropping exactly those values.
confirmDrop: ""
# Set this if each upgrade passes all of your values, as with a values file or Flux. A value that you
# omit then returns to its default without a confirmation.
# valuesComplete: false

# The Service that your programs call, at port 6001.
service:
  # type: ClusterIP
  annotations: {}

# The DNS domain of your Kubernetes.
# clusterDomain: cluster.local

# Only the pods of this release may reach port 7001, at which the machines call each other.
# networkPolicy: true

# A Secret with ca.crt, and with POD.crt and POD.key for each machine. Empty means no TLS.
# tlsSecret: ""

# A Secret with tokens.yaml. Without required TLS, it also needs node.key. Empty means no tokens.
# tokensSecret: ""

# For the Prometheus Operator.
monitoring:
  # enabled: false
  # The labels by which your Prometheus selects monitors and rules.
  labels: {}
  # interval: 15s
  # With tokens: a Secret whose key `token` has the right `monitor`.
  # tokenSecret: ""
  # --set-file monitoring.alerts=k8s/monitoring/alerts.yaml
  # alerts: ""
  # --set-file monitoring.dashboard=k8s/monitoring/dashboard.json
  # dashboard: ""

# Continuous backup to S3; see docs/operate/archive.md.
archiver:
  # enabled: false
  # A Secret with the variables of archive.env.
  # envSecret: ""
  # A Secret with archive.key. With tokens, it also needs archive.token.
  # filesSecret: ""
  # More options of `paxosd archive run`, such as [--keep-days=30].
  # options: []
  # An existing account, for the option --cloud-credentials.
  # serviceAccountName: ""
  resources:
    requests: {cpu: 50m, memory: 64Mi}
    limits: {memory: 256Mi}

# Only for `helm template`: a Job that restores the cluster before you install it.
restore:
  # The URL of an archive, which needs the Secrets of the archiver; or /backup/FILE.
  from: ""
  # For a file: the claim that is mounted at /backup.
  claim: ""
  # More options of `paxosd restore`, such as [--revision=4711].
  options: []
