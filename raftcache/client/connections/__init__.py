"""Sends requests over ZeroMQ: ``blocking`` and with ``asyncio``, on top of ``shared`` parts."""
