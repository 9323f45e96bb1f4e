"""Clients for tests with scripted nodes: each call is one request, and a write is sent once."""

from tests.support.clients import connected


def client_of(kind, *nodes, **options):
    batching = {"coalesce": False} if kind == "async" else {}
    return connected(kind, *nodes, **{"exactly_once": False, **batching, **options})


def ask(*nodes, what, **options):
    """Run the coroutine function ``what`` with a new asyncio client, and return its result."""
    with client_of("async", *nodes, **options) as client:
        return client.run(what(client.inner))


def ops(node):
    return [request["op"] for request in node.requests]
