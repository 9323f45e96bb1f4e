"""Executes commands and queries on the state."""
