"""Identifies builds, and the releases that can be upgraded."""
