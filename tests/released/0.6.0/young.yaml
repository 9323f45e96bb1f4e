cluster: young
nodes: 3
base_port: 11200
storage: {segment: 64KiB}
