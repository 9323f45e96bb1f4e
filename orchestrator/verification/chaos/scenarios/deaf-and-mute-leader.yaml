# Cuts of one direction only. A leader that nobody hears is replaced after an election timeout. One
# that hears nobody would lead for ever, with its heartbeats keeping the others quiet, if it did not
# step down because no majority answers; a cluster of five stood still for six hours for want of it.

name: deaf-and-mute-leader
about: Nobody hears the leader for a while; then it hears nobody; then a follower, likewise.
duration: 29s
min_nodes: 2

load:
  clients: 6
  rate: 240/s
  keys: 10
  timeout: 2s

steps:
  - {at: 1s, every: 14s, isolate: leader, direction: out, for: 2s, when: ready}
  - {at: 5s, every: 14s, isolate: leader, direction: in, for: 2s, when: ready}
  - {at: 9s, every: 14s, isolate: one-follower, direction: in, for: 1500ms, when: ready}
  - {at: 12s, every: 14s, isolate: one-follower, direction: out, for: 1500ms, when: ready}
