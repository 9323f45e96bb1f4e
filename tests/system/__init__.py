"""Whole clusters, with real processes, sockets and disks."""
