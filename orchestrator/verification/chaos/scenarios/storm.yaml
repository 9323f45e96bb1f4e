# Everything at once and at odd times: some nodes are always dead or frozen, at
# moments without a majority. Nothing may be lost, whatever comes together.

name: storm
about: Kills, freezes and restarts at odd times, now and then of a majority.
duration: 45s
min_nodes: 2

cluster:
  nodes: 5

load:
  clients: 8
  rate: 240/s
  mix: {get: 4, set: 3, cas: 2, incr: 2, delete: 1}
  keys: 12
  value: 16B-2KiB
  timeout: 2s

steps:
  - {every: 5s +- 2s, kill: leader, for: 2500ms}
  - {every: 4s +- 3s, kill: one-follower, for: 1500ms}
  - {every: 7s +- 3s, pause: one, for: 1200ms}
  - {every: 11s +- 2s, pause: leader, for: 900ms}
  - {every: 13s +- 4s, restart: one}
  - {at: 15s, kill: majority, for: 2s}
  - {at: 30s, kill: all, for: 1s}
  - {at: 36s, stop: leader, for: 3s}
