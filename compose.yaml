# Ten nodes on one Docker network, for those without Kubernetes:
#
#   docker build -t paxos-node:latest .
#   docker-compose up -d            (or: docker compose up -d)
#
# The ports on this machine are those of `paxosd dev`, so the verbs of paxosd find the nodes without
# being told where they are. They are open to this machine alone, because whoever reaches them may
# write. `docker-compose down` keeps the data; with --volumes it deletes them.
#
# There is no `version:` here. Compose 1.27 and later, 1.29 with them, read a file without one by the
# Compose Specification, and later ones warn of it.

x-node: &node
  image: ${PAXOS_IMAGE:-paxos-node:latest}
  networks: [paxos]
  restart: unless-stopped
  # A leader hands over, and open requests are answered; a node takes at most 17 s for that.
  stop_grace_period: 20s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

# The directory, not the file: a mounted file would stay the old one when an editor replaces it.
x-config: &config ./config:/etc/paxosd:ro

# A node without a volume keeps only the proof with which commands in its container change the members.
x-scratch: &scratch /var/lib/paxosd:uid=65532,mode=700,size=1m

services:
  proposer1:
    <<: *node
    environment: {PAXOSD_NAME: proposer1}
    ports: ["127.0.0.1:3001:3001", "127.0.0.1:8001:8000"]
    volumes: [*config]
    tmpfs: [*scratch]
  proposer2:
    <<: *node
    environment: {PAXOSD_NAME: proposer2}
    ports: ["127.0.0.1:3002:3002", "127.0.0.1:8002:8000"]
    volumes: [*config]
    tmpfs: [*scratch]
  proposer3:
    <<: *node
    environment: {PAXOSD_NAME: proposer3}
    ports: ["127.0.0.1:3003:3003", "127.0.0.1:8003:8000"]
    volumes: [*config]
    tmpfs: [*scratch]

  # What an acceptor has promised and accepted must outlive it, as must what a learner has learned.
  # Proposers and clients keep nothing.
  acceptor1:
    <<: *node
    environment: {PAXOSD_NAME: acceptor1}
    ports: ["127.0.0.1:4001:4001", "127.0.0.1:8004:8000"]
    volumes: [*config, "acceptor1:/var/lib/paxosd"]
  acceptor2:
    <<: *node
    environment: {PAXOSD_NAME: acceptor2}
    ports: ["127.0.0.1:4002:4002", "127.0.0.1:8005:8000"]
    volumes: [*config, "acceptor2:/var/lib/paxosd"]
  acceptor3:
    <<: *node
    environment: {PAXOSD_NAME: acceptor3}
    ports: ["127.0.0.1:4003:4003", "127.0.0.1:8006:8000"]
    volumes: [*config, "acceptor3:/var/lib/paxosd"]
  learner1:
    <<: *node
    environment: {PAXOSD_NAME: learner1}
    ports: ["127.0.0.1:5001:5001", "127.0.0.1:8007:8000"]
    volumes: [*config, "learner1:/var/lib/paxosd"]
  learner2:
    <<: *node
    environment: {PAXOSD_NAME: learner2}
    ports: ["127.0.0.1:5002:5002", "127.0.0.1:8008:8000"]
    volumes: [*config, "learner2:/var/lib/paxosd"]

  client1:
    <<: *node
    environment: {PAXOSD_NAME: client1}
    ports: ["127.0.0.1:6001:6001", "127.0.0.1:8009:8000"]
    volumes: [*config]
    tmpfs: [*scratch]
  client2:
    <<: *node
    environment: {PAXOSD_NAME: client2}
    ports: ["127.0.0.1:6002:6002", "127.0.0.1:8010:8000"]
    volumes: [*config]
    tmpfs: [*scratch]

networks:
  paxos:

volumes:
  acceptor1:
  acceptor2:
  acceptor3:
  learner1:
  learner2:
