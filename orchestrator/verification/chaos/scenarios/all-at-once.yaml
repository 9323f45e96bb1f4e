# A power cut for the processes: all nodes die at the same moment. What was acknowledged must be on
# their disks. (What only the operating system's cache holds survives a kill; see docs/internals/storage-format.md.)

name: all-at-once
about: All nodes are killed at the same moment and started again, twice; then all are frozen.
duration: 30s

load:
  clients: 6
  rate: 240/s
  mix: {get: 2, set: 4, cas: 1, incr: 3}

steps:
  - {at: 5s, kill: all, for: 2s, when: ready}
  - {at: 14s, kill: all, for: 500ms, when: ready}
  - {at: 22s, pause: all, for: 2s, when: ready}
