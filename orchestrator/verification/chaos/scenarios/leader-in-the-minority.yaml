# The leader keeps one follower, and loses the majority: it must not commit another entry. The other
# side elects a leader of its own; when they meet again, what the minority took on gives way.

name: leader-in-the-minority
about: The leader and one follower are on one side of a partition, the majority on the other.
duration: 30s
min_nodes: 5

cluster:
  nodes: 5

load:
  clients: 8
  rate: 240/s
  mix: {get: 4, set: 3, cas: 2, incr: 2}
  keys: 10
  timeout: 2s

steps:
  - every: 5s +- 1s
    partition: "leader,one-follower|followers"
    for: 2500ms
    when: ready
