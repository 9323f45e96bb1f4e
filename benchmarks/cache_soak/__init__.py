"""The cache workload of ``benchmarks/run soak``: a full cache under faults, for a long time."""
