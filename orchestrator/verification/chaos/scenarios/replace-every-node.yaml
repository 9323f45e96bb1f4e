# The clients know only the first three nodes, and have to learn of the others in time.

name: replace-every-node
about: Nodes are added and removed until none of the first three is left; no request may fail.
duration: 20s

cluster:
  nodes: 3

load:
  clients: 6
  rate: 200/s
  timeout: 20s

expect:
  max_failed_requests: 0

steps:
  - {at: 1s, add: 2, when: ready}
  - {at: 5s, transfer: "n1,n2", when: ready}
  - {at: 7s, remove: "n1,n2", when: ready}
  - {at: 11s, add: n6, when: ready}
  - {at: 15s, remove: n3, when: ready}
