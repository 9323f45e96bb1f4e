# For the live page:  bin/cluster up && bin/cluster chaos play full-disks
# The log's segments are preallocated, so a node on a full disk can still append for a while. As a
# leader, it refuses new data, because its next snapshot would not fit.
name: full-disks
about: "The leader's disk is full, and then all disks. New data is refused, and nothing is lost."
duration: 32s
min_nodes: 3
load:
  rate: 100/s
  mix: {get: 2, set: 2, incr: 1}
steps:
  - at: 3s
    disk: leader
    full: true
    when: ready
    say: "The leader's disk fills up. New data is refused until a node with space takes over."
  - at: 12s
    heal: all
    say: "The disk has space again, so its node stops reporting no_space."
  - at: 18s
    disk: all
    full: true
    when: ready
    say: "All disks are full. New data is refused, but reads are still answered."
  - at: 26s
    heal: all
    say: "The disks have space again. Writes continue, without a restart."
