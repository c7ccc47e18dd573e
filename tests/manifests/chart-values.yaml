# Values that switch on every part of the chart, for chart.sh.
machines: 9
image: {tag: 0.6.0, pullSecrets: [registry]}
config:
  # Helm reads this as a float, and must not print it with an exponent.
  keys: {max_bytes: 2147483648}
volume: {size: 20Gi, storageClass: paxos, accessMode: ReadWriteOncePod}
spread: required
nodeSelector: {disk: ssd}
tolerations: [{key: storage, operator: Exists}]
priorityClassName: high
podAnnotations: {team: storage}
service: {type: LoadBalancer, annotations: {internal: "true"}}
tlsSecret: tls
tokensSecret: tokens
monitoring: {enabled: true, labels: {release: prometheus}, tokenSecret: monitoring}
archiver:
  enabled: true
  envSecret: archive-env
  filesSecret: archive-files
  options: [--keep-days=30]
  serviceAccountName: archiver
