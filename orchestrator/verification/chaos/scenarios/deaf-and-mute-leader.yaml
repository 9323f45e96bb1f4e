# Cuts of one direction only. A leader that nobody hears is replaced after an election timeout. One
# that hears nobody would lead for ever, with its heartbeats keeping the others quiet, if it did not
# step down because no majority answers; a cluster of five stood still for six hours for want of it.

name: deaf-and-mute-leader
about: Nobody hears the leader for a while; then it hears nobody; then a follower, likewise.
duration: 30s

cluster:
  nodes: 3

load:
  clients: 6
  rate: 240/s
  keys: 10
  timeout: 2s

steps:
  - {at: 2s, every: 10s, isolate: leader, direction: out, for: 2s}
  - {at: 6s, every: 10s, isolate: leader, direction: in, for: 2s}
  - {at: 10s, every: 10s, isolate: one-follower, direction: in, for: 1500ms}
  - {at: 15s, every: 10s, isolate: one-follower, direction: out, for: 1500ms}
