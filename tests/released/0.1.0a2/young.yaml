cluster: young
nodes: 3
base_port: 16700
storage: {segment: 64KiB}
