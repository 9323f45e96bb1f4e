"""The connections of the blocking client, and the queue for writes with ``wait=False``."""
