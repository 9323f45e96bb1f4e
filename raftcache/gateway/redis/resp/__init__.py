"""Parses commands and encodes replies in RESP2 and RESP3, the protocols of Redis."""
