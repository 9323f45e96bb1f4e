"""Adds, removes and replaces the nodes of a cluster on this host, with their processes."""
