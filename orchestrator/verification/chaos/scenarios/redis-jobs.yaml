# Senders keep the cache full of elements of 100 B to 500 KB, which blocking pops and scripts take at
# two gateways. Some clients leave while they wait. Each accepted element must be delivered, and twice
# only if its gateway was killed or paused. A subscriber must get each message once, and in order.
# An element must be requeued if its gateway is killed right after a worker has popped it.
# Large transactions lock the same database, and must be applied once or not at all.
# A consumer group must get no new entry twice, and lose no pending entry and no acknowledgement.

name: redis-jobs
about: No element or message may be lost while nodes and gateways fail and the cache is full.
duration: 36s

load:
  clients: 2
  rate: 50/s
  timeout: 1s
  redis_jobs: 4MiB

steps:
  - {at: 0s, link: clients all, one_way: true, drop: 25%, for: 2s}
  - {at: 3s, link: all clients, one_way: true, drop: 15%, for: 3s}
  - {at: 7s, every: 18s, kill: leader, for: 2s}
  - {at: 10s, every: 17s, kill: gateway, for: 1s}
  - {at: 13s, every: 18s, pause: leader, for: 1500ms}
  - {at: 16s, pause: gateway, for: 17s}
  - {at: 20s, link: all clients, one_way: true, drop: 100%, for: 1500ms}
  - {at: 23s, link: clients all, drop: 100%, for: 1500ms}
  - {at: 33s, kill: all, for: 1500ms}
