# The faults of reads-under-lease, while each read waits for a round of heartbeats, as it does by
# default between hosts.

name: reads-without-lease
about: Leaders without read leases are frozen, killed, stopped and cut off; no read may be stale.
duration: 30s
min_nodes: 2

cluster:
  raft: {read_lease: never}

load:
  clients: 8
  rate: 1000/s
  mix: {get: 8, set: 1, incr: 1}
  keys: 2                     # few, so that reads meet writes
  timeout: 2s

steps:
  - at: 1s
    every: 8s +- 300ms
    pause: leader
    for: 700ms
    when: ready
  - at: 3s
    every: 8s +- 300ms
    isolate: leader
    for: 700ms
    when: ready
  - at: 5s
    every: 8s +- 300ms
    kill: leader
    for: 500ms
    when: ready
  - at: 7s
    every: 8s +- 300ms
    stop: leader
    for: 500ms
    when: ready
