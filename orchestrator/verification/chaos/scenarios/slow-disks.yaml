# For the live page:  bin/cluster up && bin/cluster chaos play slow-disks
name: slow-disks
about: "One disk is slow, then a majority of the disks, and then the leader's disk stalls."
duration: 36s
min_nodes: 3
load:
  rate: 60/s
  mix: {get: 1, set: 2, incr: 1}
steps:
  - at: 3s
    disk: one-follower
    delay: 50ms
    when: ready
    say: "A follower's disk is slow. Watch the latency: a write needs only a majority of the disks."
  - at: 10s
    disk: followers
    delay: 50ms
    say: "The disks of all followers are slow. Watch the latency: every majority now has a slow disk."
  - at: 17s
    heal: all
    say: "The disks are fast again."
  - at: 23s
    disk: leader
    delay: 30s
    when: ready
    say: "The leader's disk stalls. Watch who leads, and whether writes continue."
  - at: 31s
    heal: all
    say: "The disk works again, and its node stores the writes that were waiting."
