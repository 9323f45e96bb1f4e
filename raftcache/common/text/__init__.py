"""Formats names and sizes for messages."""
