"""Collects what is inside a cluster, for the command ``inspect`` and for the live page.

Each of the ``topics`` is a generator of steps without I/O, which ``steps`` describes. No topic
needs a quorum.
"""
