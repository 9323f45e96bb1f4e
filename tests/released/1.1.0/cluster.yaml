cluster: kept
nodes: 3
base_port: 22800
gateway: {http: 127.0.0.1:22880}
storage: {segment: 64KiB, snapshot_wal: 256KiB}
cache: {eviction: volatile-lru}
limits: {history: 9MiB}
