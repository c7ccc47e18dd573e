# Configuration of a paxosd cluster. This file lists every setting with its default value.
#
# Check a changed file before you use it:  paxosd check config/cluster.yaml
#
# Running nodes notice a change to this file within a second, or at once when they get SIGHUP.
# Most settings take effect immediately. Two marks show the exceptions:
#
#   (restart)  A change takes effect when the node restarts.
#   (fixed)    The cluster stores this value when it starts for the first time, and it can never
#              change after that. If you edit it, running nodes refuse the whole file and keep their
#              old settings.
#
# Sizes and durations can have units: 8GiB, 8Gi, 500MB, 300ms, 15m, 30d. A plain number has the unit
# in the name of its setting.
#
# Environment variables win over this file. For example, this one sets election.timeout_ms:
#
#   PAXOSD__ELECTION__TIMEOUT_MS=500
#
# All nodes have the same file, so tell each node which one it is: with the option --name, with
# PAXOSD_NAME, with NODE_ID (and perhaps NODE_ROLE and PORT), or with a line `name: ...` in this
# file. If two of them disagree, the node does not start.

# Each node stores its files in a directory with its name inside this one.
data_dir: ./data                # (restart)

# A node listens at its `host` and on the loopback if `host` is an IP address of its machine, and
# otherwise on all addresses. This setting names another address. To set it for one node only, use
# the environment variable PAXOSD__LISTEN_ADDRESS.
# listen_address: 10.0.0.5      # (restart)

cluster:
  name: paxos                   # (fixed) nodes refuse messages from a cluster with another name
  # format_max: 12              # in an upgrade, the old version's format keeps the way back

# The nodes of the cluster:
#
#   name          a unique name
#   id            a unique number from 1 to 99
#   role          proposer, acceptor, learner or client
#   host          the DNS name or IP address at which the other nodes reach this one
#   api_port      the port for requests and for the other nodes
#   monitor_port  the port for health checks and metrics; it accepts no writes
#
# The acceptors are the voting members. All of them must run when the cluster starts for the first
# time. After that, you can add, move and remove nodes at any time. If you add or remove acceptors
# here, the cluster changes which ones vote. A node itself uses its new address when it restarts.
#
# Here, each host has the name of its node, as in Kubernetes and Docker Compose. `paxosd dev` runs
# the same nodes on one machine, at 127.0.0.1 with the monitor ports 8001 to 8010.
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

# How the nodes notice that the leader has failed, and elect a new one.
election:
  heartbeat_ms: 50              # time between two heartbeats of the leader
  timeout_ms: 300               # without a heartbeat for this long, the nodes elect a new leader;
                                # at least twice heartbeat_ms

# Which proposer leads. Earlier releases reject this section.
# leader:
  # automatic_handover: true    # a leader that stays slow or far away hands over to a faster one

# How the leader proposes writes. It collects them in batches, and puts each batch into one slot of
# the log.
proposer:
  window_slots: 8               # slots that are voted on at the same time; more writes must wait
  spare_delay_ms: 5             # extra delay before acceptors beyond a majority get a proposal;
                                # four times as long if the majority has chosen it
  batch_bytes_min: 16384        # bytes that must be queued before another slot opens while one is
                                # in flight; twice as many while two are, and so on
  batch_bytes_max: 1048576      # maximum size of a batch; a larger write gets a batch of its own
  batch_commands_max: 4096      # maximum number of writes in a batch
  queue_commands_max: 65536     # writes that can wait for a slot; more get status 429
  queue_bytes_max: 67108864     # bytes of writes that can wait for a slot; more get status 429
  drain_ms: 2000                # time for the slots in flight to finish when the leader is stopped

# How acceptors vote and store their votes.
acceptor:
  accept_window_slots: 10000    # refuse slots that are further than this above the highest known
  promise_page_bytes: 1048576   # maximum size of a message with earlier votes for a new leader
  turn_bytes_max: 4194304       # maximum number of bytes written with one sync to disk
  # replace_after_ms: 5000      # let an acceptor with an empty directory vote again after this time;
                                # 0: never, then use `paxosd members replace`
  # replace_on_root_disk: false # (restart) also if the directory is on the root file system. Leave
                                # this off for volumes: one that is not mounted looks empty

# How learners deliver values and answer reads.
learner:
  window_slots: 4096            # count votes up to this far ahead; fetch later slots afterwards
  gap_ms: 20                    # time to wait for a missing slot before fetching it
  fill_after_ms: 300            # time to wait before asking the leader to decide a missing slot
  checkpoint_slots: 10000       # slots between checkpoints, while the store is small
  page_values_max: 10000        # maximum number of values in one page of an answer
  read_waiters_max: 16384       # reads that can wait at the same time; more get status 429
  # Learners keep all values, unless you set one of these limits. What exceeds any of them is deleted.
  # retain_values: 10000000      # how many of the newest values to keep
  # retain_bytes: 10737418240    # how many bytes of the newest values to keep
  # retain_hours: 720            # how long to keep a value

# The size of the key-value store; see docs/operate/sizing.md. The leader puts these settings in
# force for all learners. One that this file does not name keeps the value that is in force. These
# are the values of a new cluster.
# keys:
  # max_bytes: 2147483648       # memory for keys, values and history together. A lower limit deletes
                                # no key; writes that do not fit get status 507
  # history_minutes: 15         # how long to keep history beyond the newest 100,000 revisions or
                                # 64 MiB, if there is room

# How clients forward requests to the leader. Proposers that get requests do the same.
client:
  timeout_ms: 5000              # how long a request can take, unless it has its own timeout_ms
  retry_ms: 250                 # time to wait for an answer before a request is sent again
  in_flight_max: 20000          # requests without an answer yet; more get status 429
  in_flight_bytes_max: 268435456 # bytes of requests without an answer yet; more get status 429
  responses_kept: 1000          # how many of the newest values /get-responses shows
  requests_kept: 10000          # how many finished requests /requests/{id} finds in memory
  # etcd_version: 3.7.5         # the version that etcd's API reports, for programs that check it

# The files in which acceptors store their votes, and learners the delivered values.
journal:
  segment_bytes: 16777216       # (restart) size of one file; at least limits.frame_bytes_max
  max_bytes: 268435456          # maximum size of an acceptor's files, which grow while learners are
                                # down; at the maximum, writes get status 503. At least four times
                                # segment_bytes
  # scrub_hours: 24             # time between two checks of all files for damage; 0 means never

# How nodes tell each other their addresses, and notice which nodes are down. This is called gossip.
# It never changes which acceptors vote.
gossip:
  interval_ms: 200              # time between two rounds of gossip
  suspect_ms: 1000              # time without news after which a node is suspected to be down
  dead_ms: 3000                 # time without news after which a node counts as down
  forget_ms: 3600000            # time after which a node that is down is forgotten, unless this
                                # file lists it
  fanout: 3                     # how many nodes a node asks in a round; the nodes of one
                                # process share this work

# Limits for requests, connections and memory.
limits:
  value_bytes: 1048576          # maximum size of one value as JSON; larger ones get status 413
  request_bytes: 8388608        # maximum size of a request's body; larger ones get status 413
  request_values: 10000         # maximum number of values in one request; more get status 413
  idempotency_window: 1000000   # (fixed) remember an Idempotency-Key for this many further writes
  session_window: 1000000       # (fixed) forget an unused client session after this many values
  sessions_max: 100000          # (fixed) client sessions to remember; above it, the session that
                                # has been unused for longest is forgotten
  connections_max: 8192         # open connections of one port; more get status 503
  frame_bytes_max: 16777216     # (restart) maximum size of a message between nodes; it must have
                                # room for the largest request
  peer_queue_frames: 16384      # (restart) messages that can wait for one node; more are dropped
  # threads: 4                  # (restart) threads of a process, besides those for disks. By
                                # default, one for every two processors, and at most eight

api:
  protocol_calls: false         # allow /prepare, /accept and /learn. They are for experiments, and
                                # they interrupt the leader. `paxosd dev` allows them
  # admin_calls: false          # let callers without credentials change the members. Commands on
                                # a node's machine never need this. With tokens, those decide
  # tokens_file: tokens.yaml    # the tokens of callers; without it, everybody may read and write
  # node_key_file: node.key     # the key by which nodes know each other when callers need tokens
  # cors_origins: []            # websites whose pages may call the API, such as [https://app.example.com]
  # literal_plus: false         # read + in a query as a plus sign, as versions before 0.2 did, and
                                # not as a space
  # audit_writes: false         # log who makes each write, not only who deletes a range
  # open_member_list: false     # etcd's member list needs no login, for Patroni up to 4.1.0
  # users: false                # (restart) obey the users and roles in the log

# Encryption, for callers and between nodes. Without this section there is none. `paxosd certs` makes
# the files; {name} stands for the name of the node.
# tls:
  # mode: required              # callers must encrypt; optional: they may. Health checks need not
  # ca_file: tls/ca.crt         # the certificate of the CA that vouches for the nodes
  # certificate_file: tls/{name}.crt  # the certificate of this node
  # key_file: tls/{name}.key    # the key of this certificate
  # client_ca_file: tls/ca.crt  # callers need a certificate from this CA, or a token
  # peer_common_names: []       # (restart) the certificate of a node must also have such a common name
  # peer_hostnames: []          # (restart) it must also be valid for such a host
  # cipher_suites: []           # (restart) the only ones for TLS 1.2; [none] leaves only TLS 1.3

# What nodes write to standard error.
log:
  level: info                   # off, error, warn, info, debug or trace
  format: text                  # (restart) text or json

# Which calls are logged because they are slow. Earlier releases reject this section.
# slow_calls:
  # threshold_ms: 300           # a call that takes longer is logged; 0 logs none

# The protocol events that /view-logs shows.
events:
  ring: 10000                   # how many of the newest events are kept
  slots_per_s_max: 1000         # slots per second with all their events; more are only sampled

# The archive that `paxosd archive run` writes.
# backup:
  # max_age_s: 120              # warn if it is older, or if no archiver has reported

# How large transactions may be. More than this needs format version 8.
# txn:
  # operations: 128             # conditions, and operations of each branch; up to 16384
  # answer_bytes: 4194304       # keys and values in an answer; up to 64 MiB

# What the clients and the tools of etcd expect.
# etcd:
  # write_bytes: 1572864        # the largest write; up to 32 MiB, and limits.request_bytes
  # login_s: 86400              # how long the token of a login is valid
  # prolong_logins: false       # that time begins again at each use
  # history_revisions: 1000     # the history ends after so many; by default no count ends it
  # metrics: false              # /metrics has etcd's names too
  # quorum_health: false        # /health and /readyz of a client answer 503 without a quorum

# With `machines:`, rules of its own for the callers' port, as `paxosd etcd` sets them.
# callers:
  # separate: false             # (restart) only the peer port is for nodes, and `tls` covers only it
  # certificate_file: server.crt  # (restart) the certificate that callers see
  # key_file: server.key        # (restart) its key
  # ca_file: callers.crt        # (restart) every caller with TLS needs a certificate from this CA
  # common_names: false         # (restart) the common name of that certificate names the caller
  # sockets: []                 # (restart) Unix sockets for callers
  # only_grpc: false            # (restart) callers do not get etcd's API as JSON
