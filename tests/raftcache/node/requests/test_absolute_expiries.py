"""The leader subtracts the time that a write has waited from an absolute expiry time."""

import pytest

from raftcache.node.requests.absolute_expiries import WAIT_MS_MAX
from tests.support.simulated_nodes import open_session, ready

NOW_MS = 1_800_000_000_000
TTL_MS = 2 * WAIT_MS_MAX
KEY = b"redis/0/k"
FORMS = {
    "alone": lambda write: write,
    "batch": lambda write: {"op": "batch", "ops": [write]},
    "then": lambda write: {"op": "txn", "then": [write]},
    "else": lambda write: {
        "op": "txn",
        "compare": [{"key": KEY, "field": "exists", "cmp": "=", "to": False}],
        "else": [write],
    },
    "group": lambda write: {"op": "group", "do": [{"op": "group", "do": [write]}]},
}


@pytest.fixture
def nodes():
    cluster, leader, followers = ready()
    cluster.process(leader).server.router._entries._wall_clock = lambda: NOW_MS / 1_000
    cluster.ask(leader, "set", key=KEY, value=b"v")
    return cluster, followers[0]


def expiry(waited_ms):
    unix_ms = NOW_MS - waited_ms + TTL_MS
    return {"op": "set_deadline", "key": KEY, "ttl_ms": TTL_MS, "unix_ms": unix_ms}


def subtracted_seconds(cluster, node):
    return (TTL_MS - cluster.ask(node, "stat", key=KEY)["ttl_ms"]) // 1_000


@pytest.mark.parametrize("is_numbered", [False, True])
@pytest.mark.parametrize("form", FORMS)
def test_wait_is_subtracted_in_every_kind_of_request(nodes, form, is_numbered):
    cluster, node = nodes
    write = expiry(7_000)
    request = FORMS[form](write)
    if is_numbered:
        request |= {"session": open_session(cluster, node)}
        (write if form == "batch" else request)["seq"] = 1

    assert cluster.ask(node, **request)["ok"]
    assert subtracted_seconds(cluster, node) == 7


def test_wait_is_subtracted_behind_a_fence(nodes):
    cluster, node = nodes
    fence = {"key": KEY, "create_rev": cluster.ask(node, "get", key=KEY)["create_rev"]}

    assert cluster.ask(node, **expiry(7_000), fence=fence)["changed"]
    assert subtracted_seconds(cluster, node) == 7


@pytest.mark.parametrize(
    ("waited_ms", "seconds"),
    [(-5_000, 0), (0, 0), (WAIT_MS_MAX, WAIT_MS_MAX // 1_000), (WAIT_MS_MAX + 1, 0)],
)
def test_difference_that_is_no_wait_is_ignored(nodes, waited_ms, seconds):
    cluster, node = nodes

    cluster.ask(node, **expiry(waited_ms))

    assert subtracted_seconds(cluster, node) == seconds


def test_later_retry_gets_the_first_result(nodes):
    cluster, node = nodes
    request = expiry(7_000) | {"session": open_session(cluster, node), "seq": 1, "if_ttl": False}
    assert cluster.ask(node, **request)["changed"]
    cluster.process(cluster.elect()).server.router._entries._wall_clock = lambda: NOW_MS / 1_000 + 9

    assert cluster.ask(node, **request)["changed"]
    assert subtracted_seconds(cluster, node) == 7


def test_chunk_of_a_large_transaction_counts_from_its_begin(nodes):
    cluster, node = nodes
    steps = [("begin", {"databases": [0]}), ("execute", {"do": [expiry(7_000)]}), ("commit", {})]

    for step, fields in steps:
        assert cluster.ask(node, "redis_transaction", step=step, transaction=1, **fields)["ok"]

    assert subtracted_seconds(cluster, node) == 0
