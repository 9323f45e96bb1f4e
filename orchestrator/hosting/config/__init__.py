"""Reads and checks cluster.yaml."""

FILE_NAME = "cluster.yaml"
STATE_NAME = ".cluster"
"""The state folder of a cluster, beside its cluster.yaml."""
