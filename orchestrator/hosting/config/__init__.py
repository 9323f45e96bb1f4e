"""Reads and checks cluster.yaml."""
