# Every operation that changes something, at the same time: sets with a time to live, sliding, bound to a
# session or behind a fence; deleted ranges; transactions and groups; appends, copies, deadlines and marks.
# Each client numbers its writes and retries them across faults, and the whole history must fit one order.

name: all-operations
about: Leaders die and are cut off while clients do everything that there is.
duration: 30s
min_nodes: 2

load:
  clients: 6
  rate: 240/s
  mix:
    get: 11
    set: 1
    cas: 1
    incr: 1
    delete: 1
    ttl: 2
    sliding: 1
    bind: 1
    expire: 1
    delete_range: 1
    txn: 3
    fence: 3
    append: 1
    incr_float: 1
    copy: 1
    set_deadline: 1
    group: 2
    mark: 1
  keys: 8

steps:
  - {every: 5s +- 1s, kill: leader, for: 1s}
  - {at: 8s, isolate: leader, for: 2s}
  - {at: 16s, pause: leader, for: 1500ms}
  - {at: 22s, kill: all, for: 500ms}
