"""Keeps the data within ``cache.max_bytes``. The leader decides, before it proposes a write.

- ``quota`` admits a write, lets it wait or refuses it. It asks ``rewrites`` what copies and appends
  will add, and ``exemptions`` which writes a full cache still accepts.
- ``assumptions`` records the keys and sizes on which an entry depends until it is applied.
- ``evictor`` frees memory for the quota. It draws a sample from ``evictable_keys``, and
  ``key_usage`` orders the sample, with ``eviction_lru`` or ``eviction_lfu``.
"""
