# Every link loses, doubles, delays and reorders, all the time, while leaders die. It may become
# slow; it may not become wrong.

name: lossy-links
about: All links lose, double, delay and reorder frames; leaders die, snapshots and votes get lost.
duration: 30s
min_nodes: 2

cluster:
  storage: {snapshot_wal: 1MiB}

load:
  clients: 6
  rate: 240/s
  mix: {get: 4, set: 3, cas: 1, incr: 2}
  keys: 10
  value: 16B-4KiB
  timeout: 2s

steps:
  - {at: 1s, link: all all, drop: 5%, duplicate: 5%, reorder: 5%, delay: 2ms, jitter: 2ms}
  - {at: 6s, every: 9s, kill: leader, for: 2s}
  - {at: 10s, link: leader followers, drop: 20%, type: AppendEntries, for: 5s}
  - {at: 20s, link: all all, drop: 40%, type: "RequestVote,RequestVoteResponse", for: 6s}
