cluster: young
nodes: 3
base_port: 18800
storage: {segment: 64KiB}
