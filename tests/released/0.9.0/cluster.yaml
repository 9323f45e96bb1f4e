cluster: kept
nodes: 3
base_port: 22000
gateway: {http: 127.0.0.1:22080}
storage: {segment: 64KiB, snapshot_wal: 256KiB}
cache: {eviction: volatile-lru}
limits: {history: 9MiB}
