"""A node in this process: the real server of a ``MemoryStore``, behind a socket."""

from collections import deque
from contextlib import ExitStack, contextmanager

from .fake_node import FakeNode
from .memory_store import MemoryStore


class MemoryNode(FakeNode):
    """A node that starts in milliseconds. Nodes with the same ``store`` act as one cluster.

    Without a ``store``, it creates one with the other arguments.
    """

    _idle_ms = 20

    def __init__(self, *, store=None, **settings):
        self.store = store or MemoryStore(**settings)
        self.edit = lambda _request, reply: reply
        """Returns the reply to send for a request that the server has executed."""
        self._answered = deque()
        """Replies that any thread has got from the store. Only the node's own may send them."""
        super().__init__(type(self)._serve)

    def ask(self, op, **fields):
        """Return the reply to a request that passes no socket, and is not recorded."""
        return self.in_thread(lambda: self.store.ask(op, **fields))

    def _serve(self, request):
        store, envelope = self.store, self._envelope
        is_silent = False

        def send(reply):
            if not is_silent and not self._router.closed:
                self._reply(envelope, request, self.edit(request, reply))

        def on_reply(reply):
            self._answered.append((send, reply))

        self._on_idle()
        with store.serving:
            store.requests.append(request)
            if (reply := store.refuse(request)) is not None:
                on_reply({"store_rev": store.rev, **reply})
            elif request["op"] == "session_keepalive" and not store.receives_keepalives:
                return
            else:
                store.submit(request, on_reply)
            is_silent = store.trouble(self, request)
        self._send_replies()

    def _on_idle(self):
        self.store.catch_up()
        self._send_replies()

    def _send_replies(self):
        while self._answered:
            send, reply = self._answered.popleft()
            send(reply)


@contextmanager
def serving(store, count=1):
    """Start ``count`` nodes that answer from one store."""
    with ExitStack() as stack:
        yield [stack.enter_context(MemoryNode(store=store)) for _ in range(count)]
