"""Makes an in-process node refuse all requests for a while, as if it had no leader."""

from contextlib import contextmanager
from functools import partial

from raftcache.client.connections.blocking import write_queue

from .fake_node import refusal

_NOTICED_MS = 100


class Gate:
    """Passes requests to a ``FakeNode`` while open, and refuses them while closed. Starts open."""

    def __init__(self, node, monkeypatch):
        self.refusals = 0
        self._is_open = True
        self._serve, node._script = node._script, self._script
        self._monkeypatch = monkeypatch

    def open(self):
        """Pass requests to the node."""
        self._is_open = True

    def close(self):
        """Refuse requests."""
        self._is_open = False

    @contextmanager
    def outage(self):
        """Refuse requests during the block.

        Write queues notice the outage quickly, but do not drop writes for being too old.
        """
        patch, send_ms = partial(self._monkeypatch.setattr, write_queue), write_queue.SEND_MS
        self.close()
        patch("ANSWER_MS", -send_ms)
        patch("SEND_MS", _NOTICED_MS)
        try:
            yield
        finally:
            patch("SEND_MS", send_ms)
            self.open()

    def _script(self, node, request):
        if self._is_open:
            return self._serve(node, request)
        self.refusals += 1
        return refusal("no_leader")
