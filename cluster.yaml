# `bin/cluster up` starts it. More settings: docs/reference/configuration.md
cluster: demo
nodes: 3                        # 3 nodes tolerate one failure, 5 tolerate two
base_port: 7400                 # node k is at base_port + k; auto: free ports
raft:
  heartbeat: 50ms
  election_timeout: 150ms-300ms # raise both times on a slow or busy host
storage:
  durability: fsync             # os and memory do not survive a power failure
limits:
  value: 8MiB                   # the largest value
  request: 24MiB                # the largest request, batches included
  history: 32MiB                # past changes that watches can read
cache:
  max_bytes: 1536MiB            # memory for keys and values on each node
  eviction: volatile-lru        # evicts only keys with a TTL; allkeys-lru: any
  never_evict: [15]             # the Redis databases for job queues
  max_job_percent: 50           # their share of max_bytes
chaos:
  enabled: true                 # allows faults of links and disks
gateway:
  http: auto                    # the live page and HTTP, at base_port + 80
  redis: auto                   # Redis clients, at base_port + 79
