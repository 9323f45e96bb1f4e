"""Measures throughput and latency of a cluster, and of a server that only replies."""
