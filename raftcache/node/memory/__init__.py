"""Keeps the data within ``cache.max_bytes``. The leader decides, before it proposes a write.

- ``quota`` admits a write, lets it wait or refuses it. It asks ``rewrites`` what copies and appends
  will add, and ``exemptions`` which writes a full cache still accepts.
- ``eviction`` frees memory for the quota. It draws a sample from ``evictable_keys``, and
  ``ranking`` orders the sample by the policy, with ``ranking_lru`` or ``ranking_lfu``.
"""
