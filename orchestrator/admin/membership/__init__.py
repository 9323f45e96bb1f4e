"""Adds, removes and replaces nodes, and transfers the leadership."""
