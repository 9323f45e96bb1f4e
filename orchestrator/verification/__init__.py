"""Tests and measures clusters: the simulator, the checker, chaos runs, reports and benchmarks."""
