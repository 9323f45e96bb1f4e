"""Code that nodes, clients, gateways and tools share.

- Formats that several programs read: ``incidents``, ``inspect_replies``, ``job_keys``,
  ``key_files``, ``lock_keys``, ``redis_databases``, ``redis_state`` and ``stream_entries``.
- Knowledge about job libraries: ``job_systems``.
- Formatting for messages: ``names`` and ``sizes``.
- Addresses and socket options: ``address_family``, ``tcp_keepalive`` and ``monitors``.
- Versions: ``build`` and ``upgrades``.
- Process utilities: ``environment``, ``log_tail``, ``logs``, ``malloc``, ``parent_watch``,
  ``program`` and ``progress``.
"""
