# A leader that is frozen does not know that it was replaced. When it goes on it still believes
# that it leads, and must answer nobody from what it holds: that would be an old value.

name: paused-leader
about: Whoever leads is frozen until it was replaced; back again, it must not answer as a leader.
duration: 30s

load:
  clients: 8
  rate: 400/s
  mix: {get: 6, set: 3, incr: 1}
  keys: 4                     # few, so that reads meet writes
  timeout: 2s

steps:
  - every: 4s +- 1s
    pause: leader
    for: 1500ms
    when: ready
