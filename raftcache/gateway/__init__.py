"""The gateway: a process that serves HTTP, the live page and Redis' protocol as a client of nodes.

    python -m raftcache.gateway SETTINGS.json

It stores nothing: the keys are in the cluster. ``app`` creates and connects all parts.

``http`` limits connections and parses requests. ``request_handler`` checks a request and passes it
to the handler of its route, in ``api`` (docs/reference/http.md) or in ``live``, the live page.
``redis`` serves Redis' protocol at another port (docs/guides/redis.md). ``access`` has the tokens,
roles and certificates of both ports.
"""
