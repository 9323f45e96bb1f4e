# A failover demo for the live page:  bin/cluster up && bin/cluster chaos play tour
# The captions say what is done and what to look at. The page shows what really happens.
name: tour
about: "Four failures under load: a follower, the leader, the network, and the majority."
duration: 62s
min_nodes: 3
load:
  # A client's first request to the isolated leader blocks. So many clients mostly write, and the
  # leader gets entries that are overwritten.
  clients: 8
  rate: 100/s
  mix: {get: 1, set: 2, incr: 1}
steps:
  - at: 5s
    kill: one-follower
    when: ready
    say: "A follower is killed. Watch whether the other nodes keep committing writes."
  - at: 12s
    start: down
    say: "The follower is started again. Compare its log with the leader's."
  - at: 18s
    kill: leader
    when: ready
    say: "The leader is killed. Watch the term, and who asks for votes."
  - at: 26s
    start: down
    say: "The old leader is started again. Look at the role that it takes."
  - at: 32s
    isolate: leader
    when: ready
    say: "The leader is cut off, and soon steps down. Watch its log: it commits nothing more."
  - at: 40s
    heal: all
    say: "The links are restored. Watch the old leader's log: the new leader overwrites what differs."
  - at: 46s
    kill: followers
    when: ready
    say: "All followers are killed. The leader can't commit alone, and soon steps down."
  - at: 54s
    start: down
    say: "The followers are started again. Watch for a leader, and then for the verdict."
