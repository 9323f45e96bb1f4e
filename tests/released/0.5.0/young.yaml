cluster: young
nodes: 3
base_port: 31200
storage: {segment: 64KiB}
