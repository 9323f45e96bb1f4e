cluster: kept
nodes: 3
base_port: 20800
gateway: {http: 127.0.0.1:20880}
storage: {segment: 64KiB, snapshot_wal: 256KiB}
cache: {eviction: volatile-lru}
limits: {history: 9MiB}
