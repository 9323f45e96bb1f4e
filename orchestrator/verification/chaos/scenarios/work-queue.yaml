# Producers keep the cache full of jobs of 100 B to 500 KB, and some of these fail. Each job that was
# accepted must be done, with its result written exactly once, or be set aside after real attempts.
# A session of a worker lasts 3 s, so a worker that is paused for longer loses its jobs.

name: work-queue
about: No job may be lost or done twice while nodes and workers fail and the cache is full.
duration: 36s

load:
  clients: 2
  rate: 50/s
  timeout: 1s
  work_queue: 4MiB

steps:
  - {at: 0s, link: clients all, one_way: true, drop: 35%, for: 2s}
  - {at: 2s, link: all clients, one_way: true, drop: 15%, for: 4s}
  - {at: 7s, every: 18s, kill: leader, for: 2s}
  - {at: 10s, every: 16s, kill: worker, for: 1s}
  - {at: 12s, every: 18s, pause: leader, for: 1500ms}
  - {at: 15s, every: 13s, pause: worker, for: 4s}
  - {at: 20s, link: all clients, one_way: true, drop: 100%, for: 1500ms}
  - {at: 23s, link: clients all, drop: 100%, for: 1500ms}
  - {at: 27s, link: clients all, one_way: true, drop: 35%, for: 3s}
  - {at: 33s, kill: all, for: 1500ms}
