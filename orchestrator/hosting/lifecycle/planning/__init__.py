"""Observes a cluster, and plans what `up` does with it. Begin with :mod:`.planner`."""
