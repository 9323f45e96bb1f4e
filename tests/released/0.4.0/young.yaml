cluster: young
nodes: 3
base_port: 22400
storage: {segment: 64KiB}
