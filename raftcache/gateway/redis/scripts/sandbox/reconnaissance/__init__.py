"""Runs scripts ahead in a child process, to find the keys that they will need."""
