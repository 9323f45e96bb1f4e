"""Periodic work: cluster clock, TTLs, versions and checks of the replicas."""
