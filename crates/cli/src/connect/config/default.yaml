# The cluster that is built into the program. config/cluster.yaml belongs to the user, so no build
# reads it.
nodes:
  - {name: proposer1, id: 1,  role: proposer, host: proposer1, api_port: 3001, monitor_port: 8000}
  - {name: proposer2, id: 2,  role: proposer, host: proposer2, api_port: 3002, monitor_port: 8000}
  - {name: proposer3, id: 3,  role: proposer, host: proposer3, api_port: 3003, monitor_port: 8000}
  - {name: acceptor1, id: 4,  role: acceptor, host: acceptor1, api_port: 4001, monitor_port: 8000}
  - {name: acceptor2, id: 5,  role: acceptor, host: acceptor2, api_port: 4002, monitor_port: 8000}
  - {name: acceptor3, id: 6,  role: acceptor, host: acceptor3, api_port: 4003, monitor_port: 8000}
  - {name: learner1,  id: 7,  role: learner,  host: learner1,  api_port: 5001, monitor_port: 8000}
  - {name: learner2,  id: 8,  role: learner,  host: learner2,  api_port: 5002, monitor_port: 8000}
  - {name: client1,   id: 9,  role: client,   host: client1,   api_port: 6001, monitor_port: 8000}
  - {name: client2,   id: 10, role: client,   host: client2,   api_port: 6002, monitor_port: 8000}
