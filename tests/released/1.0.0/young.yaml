cluster: young
nodes: 3
base_port: 24400
storage: {segment: 64KiB}
