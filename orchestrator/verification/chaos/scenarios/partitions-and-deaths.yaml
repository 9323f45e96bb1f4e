# Partitions, deaths and freezes at odd times, so that each meets each: a node that is started into
# a partition, a leader that is frozen while it is cut off, a heal while a majority is down.

name: partitions-and-deaths
about: Partitions of every shape at odd times, and kills and freezes between them.
duration: 45s
min_nodes: 5

cluster:
  nodes: 5

load:
  clients: 8
  rate: 240/s
  mix: {get: 4, set: 3, cas: 2, incr: 2, delete: 1}
  keys: 12
  timeout: 2s

steps:
  - {every: 6s +- 2s, partition: "minority|all", for: 3s}
  - {every: 7s +- 3s, isolate: leader, for: 1500ms}
  - {every: 9s +- 3s, isolate: one-follower, direction: in, for: 2s}
  - {every: 5s +- 2s, kill: one, for: 2s}
  - {every: 8s +- 3s, pause: leader, for: 1s}
  - {at: 20s, partition: "one|one|one|one|one", for: 2s}
  - {at: 30s, kill: majority, for: 2s}
  - {at: 38s, heal: }
