"""Reads, writes and watches keys."""
