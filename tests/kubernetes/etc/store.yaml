# The paxosd in which this Kubernetes keeps its state: one process on each machine.
data_dir: /run/store/data

cluster:
  name: kubernetes

machines:
  - {name: machine1, host: 198.18.77.11, number: 1}
  - {name: machine2, host: 198.18.77.12, number: 2}
  - {name: machine3, host: 198.18.77.13, number: 3}

tls:
  mode: required
  ca_file: /run/tls/ca.crt
  certificate_file: /run/tls/{machine}.crt
  key_file: /run/tls/{machine}.key
  client_ca_file: /run/callers/ca.crt

# A slow machine must not fail a request of the API server. Less gossip also leaves more processor
# time to the pods.
gossip:
  interval_ms: 1000
  suspect_ms: 5000
  dead_ms: 15000
client:
  timeout_ms: 30000
