# The clients speak the Redis protocol and retry nothing. For them a failover is a delay. Without a
# majority they get errors, and one that says "not applied" must be right.

name: redis-clients
about: Leaders are killed, suspended and cut off while the load uses the Redis protocol.
duration: 30s
min_nodes: 2

load:
  protocol: redis
  clients: 8
  rate: 300/s
  mix: {get: 6, set: 2, cas: 2, incr: 3, delete: 1, ttl: 1, expire: 1, txn: 2,
        list: 2, hash: 2, members: 2, sorted_set: 2}
  keys: 5
  timeout: 10s

steps:
  - {at: 2s, kill: leader, for: 2s, when: ready}
  - {at: 6s, pause: leader, for: 1500ms, when: ready}
  - {at: 10s, isolate: leader, for: 2s, when: ready}
  - {at: 14s, link: leader clients, one_way: true, drop: 30%, for: 2s, when: ready}
  - {at: 18s, pause: majority, for: 7s, when: ready}
  - {at: 27s, kill: leader, for: 1s, when: ready}
