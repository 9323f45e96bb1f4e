"""Copies keys between a Redis server and a cluster (docs/internals/orchestrator.md)."""
