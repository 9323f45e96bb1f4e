# A leader that is cut off lives on, takes requests from clients that reach it, and believes for a
# while that it leads. What it takes on in that time it may acknowledge to nobody.

name: leader-isolated-over-and-over
about: Whoever leads is cut off from all others, again and again; clients still reach it.
duration: 30s
min_nodes: 2

load:
  clients: 6
  rate: 240/s
  mix: {get: 5, set: 3, cas: 1, incr: 2}
  keys: 8                     # few, so that reads at the old leader would show
  timeout: 2s

steps:
  - every: 4s +- 1s
    isolate: leader
    for: 2s
    when: ready
