# Every few seconds whoever leads is killed with SIGKILL, and started again two seconds later.

name: leader-killed-over-and-over
about: Whoever leads is killed, again and again, and started again each time.
duration: 30s

load:
  clients: 6
  rate: 240/s                 # of all clients together
  mix: {get: 4, set: 3, cas: 1, incr: 2}
  keys: 20
  timeout: 2s

steps:
  - every: 4s +- 500ms
    kill: leader
    for: 2s
    when: ready
