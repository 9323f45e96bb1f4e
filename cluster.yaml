# A cluster for trying things out: `bin/cluster up` starts it, `bin/cluster check` checks this file.
# All settings are optional. These are the defaults, except for `gateway` and `chaos`, and for
# `limits` and `cache`, which are set for job systems.
# docs/reference/configuration.md lists all settings and their values. `bin/cluster --help` ends with
# the place of the documentation.

# Name of the cluster: letters, digits, - and _.
cluster: demo

# Number of nodes of a new cluster; they are called n1, n2, n3. With 3 nodes one may fail, with 5
# nodes two. An even number tolerates no more failures than one node less.
nodes: 3

# Node k listens on base_port + k for clients, on base_port + 100 + k for the other nodes, and on
# base_port + 200 + k for subscribers of its events. `auto` chooses free ports at the first `up`,
# and the same ones after `up --wipe` if they are still free.
base_port: 7400

# `on-crash`: a node that crashes is started again. `never`: it stays down. Nodes that were stopped
# with `kill` or `stop` stay down until `start`.
restart: on-crash

# Timings of Raft.
raft:
  # Interval between the heartbeats of the leader.
  heartbeat: 50ms
  # A node starts an election if it has not heard its leader for this long; each chooses a random
  # time from the range. At least three heartbeats.
  election_timeout: 150ms-300ms

# Data on disk.
storage:
  # `fsync`: an acknowledged write survives a power failure. `os`: it survives killed processes, but
  # not a power failure. `memory`: nothing is written to disk; the data survives the loss of a
  # minority of the nodes, and is gone after `down`.
  durability: fsync
  # Size of one file of the write-ahead log.
  segment: 16MiB
  # A node writes a snapshot after about this much log, or after half the size of its last snapshot
  # if that is more, and then deletes the log before it. A smaller value takes less disk space and
  # makes restarts faster, but writes more.
  snapshot_wal: 64MiB
  # Number of snapshots to keep, with the log since the oldest one. A damaged snapshot is replaced
  # by the one before it. Fewer are kept while space is low.
  snapshots_kept: 2

# Limits for clients.
limits:
  # Largest value.
  value: 8MiB
  # Largest request, batches included.
  request: 24MiB
  # Client connections per node, and per Redis gateway. Each takes a file descriptor.
  clients: 10000
  # Past changes that watches and `at_rev` can read, counted by their keys and previous values; at
  # least three times `limits.value`. Each 8MiB hold up to 10,000 changes, 100,000 at most. The
  # setting of the leader applies to all nodes.
  history: 32MiB

# Memory for data.
cache:
  # Memory for keys and values on each node.
  max_bytes: 1536MiB
  # What happens to a write when `max_bytes` is reached. `volatile-` policies evict keys with a time
  # to live, `allkeys-` policies all but bound and pinned keys: with `lru` those that were not used
  # recently, with `lfu` those that bring the fewest hits for their size. `none` refuses the write.
  eviction: volatile-lru
  # The numbers of the Redis databases that hold jobs, and other prefixes of keys. Nothing is
  # evicted there. Without a majority, commands in these databases wait instead of failing.
  never_evict: [15]
  # The percentage of `max_bytes` that the job databases of `never_evict` may use together. Beyond
  # it, new jobs are refused, so that a backlog does not displace the other keys.
  max_job_percent: 50

# Fault injection.
chaos:
  # Allow the commands that disturb the links between nodes.
  enabled: true

# Gateway for HTTP and for Redis' protocol. It serves those that have an address.
gateway:
  # Address of the HTTP gateway. `auto` is base_port + 80, or a free port with `base_port: auto`.
  # Any other address stays when base_port changes. One that other hosts can reach needs
  # `gateway.tls`.
  http: auto
  # Address for clients of Redis. `auto` is base_port + 79. An address that other hosts can reach
  # needs `gateway.tls`.
  redis: auto
  # What happens to a Redis transaction that is too large to be atomic: above 200,000 commands,
  # 100,000 changed keys or 64 MiB. `refuse`: it fails. `split`: if it only reads keys, or only
  # sets, deletes and expires keys, without conditions or `WATCH`, it runs key by key. The largest
  # bulk calls of Django and other libraries need that.
  large_transactions: split
  # What happens to an element of a blocking pop if its gateway dies just as it replies. `return`:
  # it goes back, and may be delivered twice. `drop`: it may be lost.
  unconfirmed_pops: return
  # Adding and removing nodes over HTTP. `token`: needs the token that `up` prints. `open`: needs no
  # token. `off`: disabled.
  node_routes: token
