# The configuration of the three pods. After a change, apply the overlay again.
# Everything that is not set here has a default, which config/cluster.yaml shows.

data_dir: /var/lib/paxosd

cluster:
  name: paxos

# What fits the pods. Raise their memory and their volumes with it; see docs/operate/sizing.md.
keys:
  max_bytes: 603979776

# All three acceptors must run when the cluster starts for the first time.
nodes:
  - {name: proposer1, id: 1,  role: proposer, host: machine1, api_port: 3001, monitor_port: 8001}
  - {name: proposer2, id: 2,  role: proposer, host: machine2, api_port: 3001, monitor_port: 8001}
  - {name: proposer3, id: 3,  role: proposer, host: machine3, api_port: 3001, monitor_port: 8001}
  - {name: acceptor1, id: 4,  role: acceptor, host: machine1, api_port: 4001, monitor_port: 8002}
  - {name: acceptor2, id: 5,  role: acceptor, host: machine2, api_port: 4001, monitor_port: 8002}
  - {name: acceptor3, id: 6,  role: acceptor, host: machine3, api_port: 4001, monitor_port: 8002}
  - {name: learner1,  id: 7,  role: learner,  host: machine1, api_port: 5001, monitor_port: 8003}
  - {name: learner2,  id: 8,  role: learner,  host: machine2, api_port: 5001, monitor_port: 8003}
  - {name: learner3,  id: 9,  role: learner,  host: machine3, api_port: 5001, monitor_port: 8003}
  - {name: client1,   id: 10, role: client,   host: machine1, api_port: 6001, monitor_port: 8004}
  - {name: client2,   id: 11, role: client,   host: machine2, api_port: 6001, monitor_port: 8004}
  - {name: client3,   id: 12, role: client,   host: machine3, api_port: 6001, monitor_port: 8004}
