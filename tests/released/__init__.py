"""Compatibility with the releases."""
