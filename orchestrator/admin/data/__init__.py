"""Reads and writes keys, and saves and restores snapshots."""
