# Two nodes see only the third, which sees both. There is always a majority that is in touch, so
# the cluster must work on; and the node that does not hear its leader must not depose it for that.

name: bridge
about: Groups of nodes lose each other, and only other nodes connect them; in several shapes.
duration: 30s
min_nodes: 5

cluster:
  nodes: 5

load:
  clients: 6
  rate: 240/s
  keys: 10
  timeout: 2s

steps:
  - {at: 2s, partition: "n1,n2|n4,n5", for: 4s, when: ready}            # n3 is in touch with all
  - {at: 8s, partition: "leader,n1,n2|n3,n4,n5", for: 3s, when: ready}  # the leader may be in both
  - {at: 13s, partition: "leader|one-follower", for: 3s, when: ready}   # three others bridge them
  - {at: 18s, partition: "n1,n2,n3|n3,n4,n5", for: 4s, when: ready}     # n3 again, said otherwise
  - {at: 24s, partition: "n1|n2|n4|n5", for: 3s, when: ready}           # of five, only n3 has a majority
