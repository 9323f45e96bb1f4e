cluster: young
nodes: 3
base_port: 21200
storage: {segment: 64KiB}
