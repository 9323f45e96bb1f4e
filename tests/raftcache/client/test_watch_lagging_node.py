"""A watch leaves a node that lacks changes which the client knows, and stays at any other."""

import pytest

from raftcache.client.connections.shared.transport import run_blocking
from raftcache.client.requests.clock import now_ms
from raftcache.client.requests.routing import OkReply, Routing
from raftcache.client.requests.value_codecs import BYTES
from raftcache.client.watch import BEHIND_MS, Cursor

NODES = ["tcp://n1:1", "tcp://n2:1", "tcp://n3:1"]


class Nodes:
    """A transport to nodes with these revisions, which reply at once and without events."""

    def __init__(self, store_revs):
        self.routing = Routing(NODES)
        self.routing.replace_endpoints(NODES)
        self.asked = []
        self._store_revs = store_revs

    async def perform(self, call, _op, fields):
        endpoint, _ = self.routing.choose(now_ms(), any_node=call.any_node)
        call.send_to(endpoint, now_ms())
        call.settle(now_ms(), OkReply(leader=NODES[-1]), endpoint)
        self.asked.append(number := NODES.index(endpoint))
        return {"store_rev": self._store_revs[number], "events": [], "next_rev": fields["from_rev"]}


@pytest.mark.parametrize(
    ("store_revs", "wait_ms", "asked"),
    [
        ((8, 9, 9), BEHIND_MS, [0, 1, 1, 1]),
        ((0, 0, 9), BEHIND_MS, [0, 1, 2, 2]),
        ((9, 9, 9), BEHIND_MS, [0, 0, 0, 0]),
        ((8, 9, 9), BEHIND_MS - 1, [0, 0, 0, 0]),
    ],
)
def test_watch_leaves_a_node_that_is_behind_it(store_revs, wait_ms, asked):
    nodes, cursor = Nodes(store_revs), Cursor(BYTES, "k", None, from_rev=10, prev=False)
    for _ in asked:
        run_blocking(cursor.poll(nodes, wait_ms))

    assert nodes.asked == asked
