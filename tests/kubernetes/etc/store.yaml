# The paxosd in which this Kubernetes keeps its state: one process on each machine.
data_dir: /run/store/data

cluster:
  name: kubernetes

nodes:
  - {name: proposer1, id: 1, role: proposer, host: 198.18.77.11, api_port: 3001, monitor_port: 8001}
  - {name: acceptor1, id: 2, role: acceptor, host: 198.18.77.11, api_port: 4001, monitor_port: 8002}
  - {name: learner1, id: 3, role: learner, host: 198.18.77.11, api_port: 5001, monitor_port: 8003}
  - {name: client1, id: 4, role: client, host: 198.18.77.11, api_port: 6001, monitor_port: 8004}
  - {name: proposer2, id: 5, role: proposer, host: 198.18.77.12, api_port: 3001, monitor_port: 8001}
  - {name: acceptor2, id: 6, role: acceptor, host: 198.18.77.12, api_port: 4001, monitor_port: 8002}
  - {name: learner2, id: 7, role: learner, host: 198.18.77.12, api_port: 5001, monitor_port: 8003}
  - {name: client2, id: 8, role: client, host: 198.18.77.12, api_port: 6001, monitor_port: 8004}
  - {name: proposer3, id: 9, role: proposer, host: 198.18.77.13, api_port: 3001, monitor_port: 8001}
  - {name: acceptor3, id: 10, role: acceptor, host: 198.18.77.13, api_port: 4001, monitor_port: 8002}
  - {name: learner3, id: 11, role: learner, host: 198.18.77.13, api_port: 5001, monitor_port: 8003}
  - {name: client3, id: 12, role: client, host: 198.18.77.13, api_port: 6001, monitor_port: 8004}

tls:
  mode: required
  ca_file: /run/tls/ca.crt
  certificate_file: /run/tls/{name}.crt
  key_file: /run/tls/{name}.key
  client_ca_file: /run/callers/ca.crt

# A slow machine must not depose a leader, or fail a request of the API server. Fewer messages also
# leave more processor time to the pods.
election:
  heartbeat_ms: 400
  timeout_ms: 4000
gossip:
  interval_ms: 1000
  suspect_ms: 5000
  dead_ms: 15000
client:
  timeout_ms: 30000
