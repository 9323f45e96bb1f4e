"""Counts the work of each process of a cluster, for ``benchmarks/run cost``."""
