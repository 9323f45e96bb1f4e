"""A node that no orchestrator manages: the process that ``raftcache node`` becomes.

It runs under systemd, in a container, or in a terminal, on any host. Its optional HTTP port has
``/livez``, ``/readyz`` and ``/metrics``: ``probe_server`` runs it in a thread, and ``probe_routes``
answers the requests.
"""
