cluster: young
nodes: 3
base_port: 22800
storage: {segment: 64KiB}
