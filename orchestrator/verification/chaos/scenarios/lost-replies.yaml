# A client that gets no reply can't know whether its write took effect. It sends the write again
# under the same number, and the cluster must apply it only once.

name: lost-replies
about: Requests and replies of clients are lost and delayed; no write may fail or be applied twice.
duration: 20s

load:
  clients: 6
  rate: 200/s
  mix: {get: 3, set: 2, cas: 1, incr: 4}
  timeout: 20s

expect:
  max_failed_requests: 0

steps:
  - {at: 1s, link: leader clients, one_way: true, drop: 20%, for: 4s}
  - {at: 6s, link: clients all, drop: 5%, delay: 20ms, jitter: 15ms, for: 4s}
  - {at: 11s, link: clients leader, drop: 100%, for: 3s}
  - {at: 15s, link: all clients, one_way: true, delay: 200ms, for: 3s}
  - {at: 16s, kill: leader, for: 2s}
