"""Clusters with many keys, nodes or clients."""
