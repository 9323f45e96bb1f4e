"""The HTTP gateway: a process that serves HTTP with the client library (docs/reference/http.md).

    python -m raftcache.gateway SETTINGS.json

It stores nothing: every read and write of a key goes to the cluster's leader.

``http.server`` limits connections and explains requests that cannot be parsed. ``request_handler``
checks a request and passes it to the handler that ``api.route_table`` names for its method and
path. ``redis`` serves Redis' protocol at another port. ``app`` creates and connects all parts.
"""
