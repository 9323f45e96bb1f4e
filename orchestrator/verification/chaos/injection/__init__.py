"""Injects the faults of a scenario, and runs the commands of its steps."""
