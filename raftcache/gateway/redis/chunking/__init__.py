"""Executes commands that exceed one request or one reply in several chunks."""
