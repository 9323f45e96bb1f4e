"""What nodes, clients, gateways and tools share.

- Formats that several programs read: ``inspect_replies``, ``job_keys``, ``key_files``,
  ``job_systems``, ``redis_state`` and ``names``.
- Addresses and socket options: ``address_family``, ``lost_hosts`` and ``monitors``.
- What a process knows of itself: ``build``, ``environment``, ``log_tail``, ``parent_watch``,
  ``program`` and ``progress``. ``logs`` sets up its log, and ``malloc`` frees its memory.
"""
