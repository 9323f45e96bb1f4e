"""A cluster of scripted nodes, and the client of the command line for it."""

from orchestrator.admin.cluster import LastLeader
from orchestrator.admin.data.client import OneShotClient
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder.state import new_state
from tests.support.fake_node import FakeNode, refusal
from tests.support.nowhere import NOWHERE

FOREVER_SECONDS = 3_600.0
"""Longer than a test may take, so a test fails if it waits for this timeout."""
GONE = f"tcp://{NOWHERE}"
CLUSTER_ID = "0123456789abcdef0123456789abcdef"


def nodes_of(stack, *scripts, cluster_id=CLUSTER_ID):
    """Start nodes that answer `status` with the cluster id, and all else by their scripts."""

    def start(script):
        def answer(node, request):
            if request["op"] == "status":
                return {"cluster_id": cluster_id}
            return script(node, request)

        return stack.enter_context(FakeNode(answer))

    return [start(script) for script in scripts]


def state_of(nodes):
    """Return a cluster of n1, n2, … with these nodes or endpoints."""
    state = new_state(Spec(), len(nodes), 7400)
    for record, node in zip(state.nodes, nodes, strict=True):
        record.client = node if isinstance(node, str) else node.endpoint
    state.cluster_id = CLUSTER_ID
    return state


def client_of(stack, nodes, *, seconds=FOREVER_SECONDS, leader="n1"):
    state = state_of(nodes)
    state.leader = LastLeader(leader, 4)
    client = OneShotClient(state, seconds=seconds)
    stack.callback(client.close)
    return client


class StoredKeys:
    """A script for a node without history, with two keys on a page; ``keys`` has their fields."""

    def __init__(self, keys):
        self.keys = keys

    def __call__(self, _node, request):
        if "at_rev" in request:
            return refusal("compacted")
        prefix, after = request.get("prefix", b""), request.get("after", b"")
        found = sorted(key for key in self.keys if key.startswith(prefix) and key > after)
        page = found[:: -1 if request.get("reverse") else 1][: min(2, request.get("limit", 2))]
        usual = {"value": b"v", "mod_rev": 1, "create_rev": 1, "key_version": 1}
        items = [{"key": key, **usual, **self.keys[key]} for key in page]
        return {"items": items, "count": len(found), "more": len(page) < len(found), "at_rev": 1}
