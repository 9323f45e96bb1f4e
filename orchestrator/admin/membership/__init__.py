"""Reads and changes the membership, and transfers the leadership."""
