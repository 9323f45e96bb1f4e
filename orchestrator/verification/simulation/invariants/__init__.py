"""Checked after every step of a simulation: what must always hold."""
