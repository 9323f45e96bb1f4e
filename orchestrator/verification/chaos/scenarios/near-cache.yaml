# Six near caches read and write keys that change, expire and disappear. A node that is cut off or
# suspended reports no changes to their watches, and they must notice that: no read may be more than
# 250 ms out of date, show an older state than an earlier read, or miss a write of its own.

name: near-cache
about: Near caches must stay current while nodes are cut off, suspended and killed.
duration: 30s
min_nodes: 2

load:
  clients: 2
  rate: 100/s
  near_cache: 250ms

steps:
  - {at: 2s, every: 9s, isolate: one-follower, for: 2s, when: ready}
  - {at: 4500ms, every: 9s, isolate: leader, for: 1500ms, when: ready}
  - {at: 7s, every: 9s, pause: one-follower, for: 1s, when: ready}
  - {at: 9s, every: 9s, kill: leader, for: 1s, when: ready}
  - {at: 28500ms, kill: all, for: 500ms, when: ready}
