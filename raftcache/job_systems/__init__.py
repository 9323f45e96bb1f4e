"""Recognizes the keys and the workers of job systems.

``libraries`` has all knowledge about particular libraries. ``names`` uses it to recognize job
databases, ``queues`` to recognize queues, ``layouts`` to find all keys of a queue, ``commands`` to
recognize the connections of a library, and ``workers`` those of workers that never pop. Key names
are as Redis clients see them, without the database prefix. ``in_use`` tracks where the patterns of
each library apply.
"""
