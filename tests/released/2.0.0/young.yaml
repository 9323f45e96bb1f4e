cluster: young
nodes: 3
base_port: 20800
storage: {segment: 64KiB}
