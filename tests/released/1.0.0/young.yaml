cluster: young
nodes: 3
base_port: 21600
storage: {segment: 64KiB}
