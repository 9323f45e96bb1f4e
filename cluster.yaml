# A cluster for trying things out: `bin/cluster up` starts it, `bin/cluster check` checks this file.
# All settings are optional. The values below are the defaults, with these exceptions: `gateway` and
# `chaos` are turned on, and `limits` and `cache` are set up for job systems.
# docs/reference/configuration.md lists all settings and their values. The last line of
# `bin/cluster --help` says where the documentation is.

# Name of the cluster: letters, digits, - and _.
cluster: demo

# Number of nodes of a new cluster; they are called n1, n2, n3. A cluster of 3 nodes tolerates one
# failure, and a cluster of 5 tolerates two. Use an odd number: 4 nodes tolerate no more failures
# than 3.
nodes: 3

# Node k listens on base_port + k for clients, on base_port + 100 + k for the other nodes, and on
# base_port + 200 + k for subscribers of its events. `auto` chooses free ports at the first `up`,
# and reuses them after `up --wipe` if they are still free.
base_port: 7400

# `on-crash`: a node that crashes is started again. `never`: it stays down. Nodes that were stopped
# with `kill` or `stop` stay down until `start`.
restart: on-crash

# Timings of Raft.
raft:
  # Interval between the heartbeats of the leader.
  heartbeat: 50ms
  # A node starts an election if it has not heard from the leader for this long. Each node chooses a
  # random time from the range. The minimum must be at least three heartbeats.
  election_timeout: 150ms-300ms

# Data on disk.
storage:
  # `fsync`: an acknowledged write survives a power failure. `os`: it survives killed processes, but
  # not a power failure. `memory`: nothing is written to disk; the data survives the loss of a
  # minority of the nodes, and is gone after `down`.
  durability: fsync
  # Size of one file of the write-ahead log.
  segment: 16MiB
  # A node writes a snapshot when its log has grown by about this size, or by half the size of its
  # last snapshot if that is more (three quarters while the data grows). It then deletes old log
  # files. A smaller value takes less disk space and makes restarts faster, but causes more disk
  # writes.
  snapshot_wal: 64MiB
  # Number of snapshots to keep, together with the log since the oldest snapshot. If a snapshot is
  # damaged, the node uses the previous snapshot. Fewer snapshots are kept while disk space is low.
  snapshots_kept: 2

# Limits for clients.
limits:
  # Largest value.
  value: 8MiB
  # Largest request, batches included.
  request: 24MiB
  # Client connections per node, and per Redis gateway. Each takes a file descriptor.
  clients: 10000
  # Memory for the past changes that watches and `at_rev` can read. A change takes the size of its
  # key and previous value. Nodes use at least three times `limits.value`. The history holds up to
  # 10,000 changes per 8MiB, and at most 100,000. The leader's setting applies to all nodes.
  history: 32MiB

# Memory for data.
cache:
  # Memory for keys and values on each node.
  max_bytes: 1536MiB
  # What happens to a write when `max_bytes` is reached. `volatile-` policies evict only keys with a
  # time to live. `allkeys-` policies evict any key that is not bound to a session or pinned. `lru`
  # evicts the least recently used keys, and `lfu` evicts the keys with the fewest hits for their
  # size. `none` refuses the write.
  eviction: volatile-lru
  # Redis database numbers and key prefixes from which nothing is evicted. The listed databases are
  # the job databases: without a majority, their commands wait instead of failing.
  never_evict: [15]
  # The percentage of `max_bytes` that the job databases of `never_evict` may use together. Beyond
  # it, new jobs are refused, so that a backlog does not displace the other keys.
  max_job_percent: 50

# Fault injection.
chaos:
  # Allow the commands that disturb the links between nodes.
  enabled: true

# Gateway for HTTP and Redis clients. A protocol is served if it has an address.
gateway:
  # Address of the HTTP gateway. `auto` is base_port + 80, or a free port with `base_port: auto`. An
  # explicit address does not change with base_port. An address that other hosts can reach needs
  # `gateway.tls`.
  http: auto
  # Address for clients of Redis. `auto` is base_port + 79. An address that other hosts can reach
  # needs `gateway.tls`.
  redis: auto
  # What happens to a Redis transaction that is too large to be atomic: above 200,000 commands,
  # 100,000 changed keys or 64 MiB. `refuse`: it fails. `split`: it runs key by key, as the largest
  # bulk calls of Django and other libraries require. To be split, a transaction must have no
  # conditions or `WATCH`, and must either only read keys, or only set, delete and expire keys.
  large_transactions: split
  # What happens to the element of a blocking pop if the gateway dies while sending the reply.
  # `return`: the element is requeued, and may be delivered twice. `drop`: the element may be lost.
  unconfirmed_pops: return
  # Adding and removing nodes over HTTP. `token`: needs the token that `up` prints. `open`: needs no
  # token. `off`: disabled.
  node_routes: token
