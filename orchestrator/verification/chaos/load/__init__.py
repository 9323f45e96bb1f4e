"""Clients that perform random operations, and record them as a history."""
