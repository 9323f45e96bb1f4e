"""Faults in the links between nodes, injected on purpose."""
