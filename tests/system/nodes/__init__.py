"""Clusters of real node processes, with real sockets and disks."""
