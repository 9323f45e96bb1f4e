"""Keeps the data within ``cache.max_bytes``. The leader decides, before it proposes a write.

- ``admission`` has the rules: a write is admitted, waits or is refused. ``exemptions`` defines the
  writes that a full cache still accepts, and ``job_share`` the limit of the job databases.
- ``quota`` measures each write for these rules, and then evicts, queues or replies.
- ``ledger`` accounts for unapplied entries, and ``assumptions`` for the sizes that they rely on.
- ``evictor`` frees memory for the quota. It draws a sample from ``evictable_keys``, and
  ``key_usage`` orders the sample, with ``eviction_lru`` or ``eviction_lfu``.
- ``short_lived_keys`` and ``unevictable_writes`` say which keys and writes the floor applies to.

Terms, all in bytes:

- *growth*: the most memory that a write can add. Its *net growth* is that less what it frees.
- *reused*: memory that a write frees and uses itself. No other write may count on that memory
  before the write is applied, because the write could fail.
- *free*: the limit, less the data and the effect of the entries that are not yet applied.
- *evictable*: the keys that the policy may evict, except for *kept* keys, which a write names or
  reuses. That write may remove a key's deadline or change its size.
- *floor*: a tenth of the limit. While the evictable keys take less, they may be mostly locks and
  logins, so a write of keys that can't be evicted evicts nothing. While the short-lived keys take
  less, no write evicts them. The floor reserves nothing: any write may use free memory.
- *reserve*: memory above a limit. Locks, claims of jobs and consumers share one reserve, and
  workers have another (``job_reserve``).
"""
