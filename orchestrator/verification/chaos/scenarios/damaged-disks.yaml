# In the first two rounds, one node misses writes, the leader is killed, and the only other copy of
# these writes is damaged. The damaged node and the lagging node start first. If they elected a
# leader without these writes, the writes would be lost. So the cluster may have to wait for the
# old leader.

name: damaged-disks
about: Logs and snapshots are damaged, also while one node lags behind and the leader is killed.
duration: 24s

cluster:
  nodes: 3
  storage: {segment: 64KiB, snapshot_wal: 256KiB, snapshots_kept: 1}

load:
  clients: 6
  rate: 240/s
  mix: {get: 2, set: 3, cas: 1, incr: 4}

steps:
  - {at: 2s, kill: one-follower, for: 2s, when: ready}
  - {at: 3s, kill: leader, for: 4s}
  - {at: 3s, damage: one, file: log, how: zero, for: 1s}

  - {at: 8s, kill: one-follower, for: 2s, when: ready}
  - {at: 9s, kill: leader, for: 4s}
  - {at: 9s, damage: one, for: 1s}

  - {at: 14s, damage: one-follower, file: snapshot, for: 1s, when: ready}
  - {at: 18s, damage: leader, for: 1s, when: ready}
