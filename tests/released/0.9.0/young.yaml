cluster: young
nodes: 3
base_port: 16000
storage: {segment: 64KiB}
