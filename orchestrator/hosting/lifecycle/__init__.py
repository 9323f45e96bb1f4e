"""Starts and stops clusters and their node processes."""
