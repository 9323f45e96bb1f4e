cluster: young
nodes: 3
base_port: 13200
storage: {segment: 64KiB}
