"""Transactions, fences and range deletions, sent to any node."""

import json
from typing import Any

import pytest

from orchestrator.verification.simulation.cluster import SimulatedCluster
from orchestrator.verification.simulation.world.calls import routing_id
from tests.support.simulated_nodes import ready

FENCE = {"key": "lock", "create_rev": 1}
TXN: dict[str, Any] = {
    "op": "txn",
    "compare": [{"key": "lock", "field": "create_rev", "cmp": "=", "to": 1}],
    "then": [{"op": "incr", "key": "n"}, {"op": "set", "key": "a", "value": "1"}],
    "else": [{"op": "incr", "key": "m"}],
}


def ask_in_json(cluster: SimulatedCluster, node: str, request: dict[str, Any]) -> Any:
    frames = [routing_id(len(cluster.calls) + 1), b"", json.dumps(request).encode()]
    call = cluster.send(node, frames)
    cluster.run_until(lambda: call.done)
    return call.reply


@pytest.mark.parametrize("who", ["leader", "follower"])
def test_every_node_accepts_transactions_in_both_encodings(who: str) -> None:
    cluster, leader, others = ready()
    node = leader if who == "leader" else others[0]
    cluster.ask(node, "set", key=b"lock", value=b"me")

    done = ask_in_json(cluster, node, TXN)
    again = cluster.ask(node, **TXN)
    fenced = cluster.ask(node, "delete", key=b"a", fence=FENCE)
    other = ask_in_json(cluster, node, TXN | {"fence": FENCE | {"create_rev": 3}})
    batch = ask_in_json(
        cluster,
        node,
        {"op": "batch", "ops": [{"op": "set", "key": "z", "value": "", "fence": FENCE}]},
    )
    gone = cluster.ask(node, "delete_range", start="a", end="m")

    assert (done["succeeded"], [one["mod_rev"] for one in done["results"]]) == (True, [2, 2])
    assert [one.get("value") for one in again["results"]] == [2, None]
    assert (fenced["ok"], fenced["deleted"], fenced["store_rev"]) == (True, 1, 4)
    assert (other["error"], other["applied"], other["store_rev"]) == ("fenced", "no", 4)
    assert [one["ok"] for one in batch["results"]] == [True]
    assert (gone["deleted"], gone["store_rev"]) == (1, 6)
    left = cluster.ask(node, "range", prefix="", keys_only=True)
    assert [item["key"] for item in left["items"]] == [b"n", b"z"]


def test_fence_is_checked_at_apply_time() -> None:
    cluster, leader, _ = ready()
    cluster.ask(leader, "set", key=b"lock", value=b"me")
    log = cluster.process(leader).server.raft.state.log
    end = log.last_index

    lost = cluster.request(leader, "delete", key=b"lock")
    cluster.run_until(lambda: log.last_index > end)
    guarded = cluster.request(leader, "set", key=b"guarded", value=b"mine", fence=FENCE)
    cluster.run_until(lambda: lost.done and guarded.done)

    assert lost.reply["deleted"] == 1
    assert (guarded.reply["error"], guarded.reply["applied"]) == ("fenced", "no")
    assert not cluster.ask(leader, "get", key=b"guarded")["found"]
