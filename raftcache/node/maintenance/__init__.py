"""Periodic work: cluster clock, expiry, sliding TTLs, versions and checks of the replicas."""
