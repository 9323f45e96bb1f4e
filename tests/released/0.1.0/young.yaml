cluster: young
nodes: 3
base_port: 22000
storage: {segment: 64KiB}
