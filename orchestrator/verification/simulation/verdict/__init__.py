"""Checked at the end of a simulation."""
