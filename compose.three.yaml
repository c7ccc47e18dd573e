# Three containers on one Docker network, each with all nodes of a machine of config/three.yaml:
#
#   docker build -t paxos-node:latest .
#   docker-compose -f compose.three.yaml up -d      (or: docker compose -f compose.three.yaml up -d)
#
# compose.yaml has one container for each of ten nodes. Use one of the two: they have the same ports.
# Only the containers know the names machine1 to machine3, so run paxosd in a container:
#
#   docker-compose -f compose.three.yaml exec machine1 paxosd status

x-machine: &machine
  image: ${PAXOS_IMAGE:-paxos-node:latest}
  networks: [paxos]
  restart: unless-stopped
  # A leader hands over, and open requests are answered; a process takes at most 17 s for that.
  stop_grace_period: 20s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  environment: {PAXOSD_CONFIG: /etc/paxosd/three.yaml}

# The directory, not the file: a mounted file would stay the old one when an editor replaces it.
x-config: &config ./config:/etc/paxosd:ro

services:
  machine1:
    <<: *machine
    command: [run, --host, machine1]
    healthcheck:
      test: [CMD, /usr/local/bin/paxosd, health, --host, machine1]
    ports:
      - "127.0.0.1:3001:3001"
      - "127.0.0.1:4001:4001"
      - "127.0.0.1:5001:5001"
      - "127.0.0.1:6001:6001"
      - "127.0.0.1:8001:8001"
      - "127.0.0.1:8004:8004"
      - "127.0.0.1:8007:8007"
      - "127.0.0.1:8010:8010"
    volumes: [*config, "machine1:/var/lib/paxosd"]
  machine2:
    <<: *machine
    command: [run, --host, machine2]
    healthcheck:
      test: [CMD, /usr/local/bin/paxosd, health, --host, machine2]
    ports:
      - "127.0.0.1:3002:3002"
      - "127.0.0.1:4002:4002"
      - "127.0.0.1:5002:5002"
      - "127.0.0.1:6002:6002"
      - "127.0.0.1:8002:8002"
      - "127.0.0.1:8005:8005"
      - "127.0.0.1:8008:8008"
      - "127.0.0.1:8011:8011"
    volumes: [*config, "machine2:/var/lib/paxosd"]
  machine3:
    <<: *machine
    command: [run, --host, machine3]
    healthcheck:
      test: [CMD, /usr/local/bin/paxosd, health, --host, machine3]
    ports:
      - "127.0.0.1:3003:3003"
      - "127.0.0.1:4003:4003"
      - "127.0.0.1:5003:5003"
      - "127.0.0.1:6003:6003"
      - "127.0.0.1:8003:8003"
      - "127.0.0.1:8006:8006"
      - "127.0.0.1:8009:8009"
      - "127.0.0.1:8012:8012"
    volumes: [*config, "machine3:/var/lib/paxosd"]

networks:
  paxos:

volumes:
  machine1:
  machine2:
  machine3:
