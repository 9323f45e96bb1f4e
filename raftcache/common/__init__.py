"""Code that nodes, clients, gateways and tools share."""
