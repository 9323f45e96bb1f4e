"""How a node without state finds its cluster, or creates it, and joins it."""
