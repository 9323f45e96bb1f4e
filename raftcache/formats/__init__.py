"""Keys, files and replies that several programs read: nodes, clients, gateways and tools."""
