cluster: young
nodes: 3
base_port: 16800
storage: {segment: 64KiB}
