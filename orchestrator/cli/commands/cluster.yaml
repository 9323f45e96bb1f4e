# A cluster for trying things out: `bin/cluster up` starts it, `bin/cluster check` checks this file.
# All keys are optional. These are the defaults, except for `gateway` and `chaos`.
# docs/configuration.md lists all keys with their allowed values. `bin/cluster --help` ends with the
# place of the documentation.

cluster: demo        # name of the cluster

nodes: 3             # 3 nodes tolerate the failure of 1, 5 nodes of 2

base_port: 7400      # node k listens on 7400 + k for clients, on 7500 + k for the other nodes, and
                     # on 7600 + k for subscribers of its events; auto: free ports

gateway:
  http: 127.0.0.1:7480   # HTTP gateway (docs/http.md); without this key there is none
  node_routes: token     # adding and removing nodes over HTTP: token needs the token that `up`
                         # prints, open needs none, off disables it

raft:
  heartbeat: 50ms
  election_timeout: 150ms-300ms   # each node chooses a random time from this range; at least
                                  # three heartbeats

storage:
  durability: fsync    # what acknowledged writes survive. fsync: a power failure; os: killed
                       # processes, but not a power failure; memory: the loss of a minority of the
                       # nodes, nothing is written to disk
  segment: 16MiB       # size of one file of the write-ahead log
  snapshot_wal: 64MiB  # write a snapshot after about this much log, and delete the log before it
  snapshots_kept: 2    # number of snapshots to keep, with the log since the oldest one

cache:
  max_bytes: 512MiB       # memory for keys and values on each node
  eviction: volatile-lru  # when it is used up: volatile-lru evicts keys with a time to live that
                          # have not been used recently, allkeys-lru any such keys, none refuses
                          # writes

limits:
  value: 1MiB          # largest value
  request: 4MiB        # largest request, batches included
  clients: 10000       # client connections per node; each takes a file descriptor
  history: 8MiB        # past changes that watches and reads of old revisions can see

chaos:
  enabled: true        # allow the commands that disturb the links between nodes (default: false)

restart: on-crash      # start a node again when it crashes; or never
