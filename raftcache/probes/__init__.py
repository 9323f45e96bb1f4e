"""A node's optional HTTP port: ``/livez``, ``/readyz``, ``/metrics`` (docs/operate/monitoring.md).

``server`` runs it in a thread of the node's process, and ``routes`` answers the requests.
"""
