"""Reads and checks cluster.yaml."""

FILE_NAME = "cluster.yaml"
STATE_NAME = ".cluster"
"""The state folder of a cluster, beside its cluster.yaml."""
FILE_VARIABLE = "RAFTCACHE_FILE"
"""Path of the cluster.yaml for child commands, in place of the nearest file."""
