# A paxosd cluster on three machines, with one process on each. All machines have the same file.
#
# 1. Write the names or addresses of your machines in place of machine1, machine2 and machine3.
# 2. Check the file:                   paxosd check config/three.yaml
# 3. Start all nodes of a machine:     paxosd run --config config/three.yaml --host machine1
#
# `paxosd dev --config config/three.yaml` starts the three processes on one machine.
#
# Everything that is not set here has a default, which config/cluster.yaml shows.

data_dir: ./data

cluster:
  name: paxos

# All three machines must run when the cluster starts for the first time. After that, any two are
# enough.
nodes:
  - {name: proposer1, id: 1,  role: proposer, host: machine1, api_port: 3001, monitor_port: 8001}
  - {name: proposer2, id: 2,  role: proposer, host: machine2, api_port: 3002, monitor_port: 8002}
  - {name: proposer3, id: 3,  role: proposer, host: machine3, api_port: 3003, monitor_port: 8003}
  - {name: acceptor1, id: 4,  role: acceptor, host: machine1, api_port: 4001, monitor_port: 8004}
  - {name: acceptor2, id: 5,  role: acceptor, host: machine2, api_port: 4002, monitor_port: 8005}
  - {name: acceptor3, id: 6,  role: acceptor, host: machine3, api_port: 4003, monitor_port: 8006}
  - {name: learner1,  id: 7,  role: learner,  host: machine1, api_port: 5001, monitor_port: 8007}
  - {name: learner2,  id: 8,  role: learner,  host: machine2, api_port: 5002, monitor_port: 8008}
  - {name: learner3,  id: 9,  role: learner,  host: machine3, api_port: 5003, monitor_port: 8009}
  - {name: client1,   id: 10, role: client,   host: machine1, api_port: 6001, monitor_port: 8010}
  - {name: client2,   id: 11, role: client,   host: machine2, api_port: 6002, monitor_port: 8011}
  - {name: client3,   id: 12, role: client,   host: machine3, api_port: 6003, monitor_port: 8012}
