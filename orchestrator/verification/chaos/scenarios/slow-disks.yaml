# For the live page:  bin/cluster up && bin/cluster chaos play slow-disks
name: slow-disks
about: "One disk is slow, then those of all followers, and then the leader's disk stalls."
duration: 36s
min_nodes: 3
load:
  clients: 3  # Each waits for its answer, so slower writes lower the rate that the page shows.
  rate: 60/s
  mix: {get: 1, set: 2, incr: 1}
steps:
  - at: 3s
    disk: one-follower
    delay: 70ms
    for: 6500ms
    when: ready
    say: "A follower's disk is slow. Writes do not wait for it: a majority is enough."
  - at: 10s
    disk: followers
    delay: 70ms
    say: "All followers' disks are slow, so writes are too. Watch how long each takes."
  - at: 17s
    heal: all
    say: "The disks are fast again, and so are the writes."
  - at: 23s
    disk: leader
    delay: 30s
    when: ready
    say: "The leader's disk stalls. Watch who leads, and whether writes continue."
  - at: 31s
    heal: all
    say: "The disk works again. Its node catches up, but counts as slow for a while."
