"""Counts the commands of a gateway, keeps its slow log, and reports both to the nodes."""
