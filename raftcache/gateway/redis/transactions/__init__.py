"""Transactions: ``MULTI``, ``EXEC``, ``DISCARD`` and ``WATCH``."""
