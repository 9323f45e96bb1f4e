"""The leader subtracts the time that a write has waited from an absolute expiry time."""

import pytest

from raftcache.limits import HOLD_MS_MAX
from tests.support.simulated_nodes import open_session, ready

TTL_MS = 1_000_000
KEY = b"redis/0/k"
EXPIRY = {"op": "set_deadline", "key": KEY, "ttl_ms": TTL_MS, "unix_ms": 1_800_000_000_000}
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
    cluster.ask(leader, "set", key=KEY, value=b"v")
    return cluster, followers[0]


def subtracted_seconds(cluster, node):
    return (TTL_MS - cluster.ask(node, "stat", key=KEY)["ttl_ms"]) // 1_000


def raise_barrier(cluster, node):
    assert cluster.ask(node, "redis_hold", hold=1, hold_ms=HOLD_MS_MAX, databases=[0])["ok"]


@pytest.mark.parametrize("is_numbered", [False, True])
@pytest.mark.parametrize("form", FORMS)
def test_wait_is_subtracted_in_every_kind_of_request(nodes, form, is_numbered):
    cluster, node = nodes
    write = dict(EXPIRY)
    request = FORMS[form](write)
    if is_numbered:
        request |= {"session": open_session(cluster, node)}
        (write if form == "batch" else request)["seq"] = 1
    raise_barrier(cluster, node)

    assert cluster.ask(node, **request)["ok"]
    assert subtracted_seconds(cluster, node) == HOLD_MS_MAX // 1_000


def test_wait_is_subtracted_behind_a_fence(nodes):
    cluster, node = nodes
    fence = {"key": KEY, "create_rev": cluster.ask(node, "get", key=KEY)["create_rev"]}
    raise_barrier(cluster, node)

    assert cluster.ask(node, **EXPIRY, fence=fence)["changed"]
    assert subtracted_seconds(cluster, node) == HOLD_MS_MAX // 1_000


@pytest.mark.parametrize("form", ["batch", "group"])
def test_wait_of_the_client_is_subtracted(nodes, form):
    cluster, node = nodes

    assert cluster.ask(node, **FORMS[form](EXPIRY), waited_ms=7_100)["ok"]
    assert subtracted_seconds(cluster, node) == 7


def test_relative_time_to_live_is_not_shortened(nodes):
    cluster, node = nodes
    writes = [EXPIRY, {"op": "set_deadline", "key": KEY, "ttl_ms": TTL_MS}]

    assert cluster.ask(node, "group", do=writes, waited_ms=7_100)["ok"]
    assert subtracted_seconds(cluster, node) == 0


def test_later_retry_gets_the_first_result(nodes):
    cluster, node = nodes
    request = {"do": [EXPIRY | {"if_ttl": False}], "session": open_session(cluster, node), "seq": 1}

    for waited_ms in (7_100, 9_100):
        assert cluster.ask(node, "group", **request, waited_ms=waited_ms)["results"][0]["changed"]
    assert subtracted_seconds(cluster, node) == 7
