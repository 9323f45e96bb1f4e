# One node after the other ends: killed, ended in order, frozen. Never two at once, so that a
# majority is always there.

name: every-node-in-turn
about: n1, n2 and n3 are killed, then ended in order, then frozen; one at a time.
duration: 36s
min_nodes: 3

load:
  clients: 6
  rate: 240/s
  mix: {get: 4, set: 3, cas: 1, incr: 2}

steps:
  - {at: 2s, kill: n1, for: 2s, when: ready}
  - {at: 6s, kill: n2, for: 2s, when: ready}
  - {at: 10s, kill: n3, for: 2s, when: ready}
  - {at: 14s, stop: n1, for: 2s, when: ready}
  - {at: 18s, stop: n2, for: 2s, when: ready}
  - {at: 22s, stop: n3, for: 2s, when: ready}
  - {at: 26s, pause: n1, for: 1500ms, when: ready}
  - {at: 29s, pause: n2, for: 1500ms, when: ready}
  - {at: 32s, pause: n3, for: 1500ms, when: ready}
