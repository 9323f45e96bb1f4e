"""What a node without state does with the result of its search for a cluster."""

from unittest.mock import Mock

import pytest

from raftcache.node.join import procedure
from raftcache.node.join.discovery import Discovery
from raftcache.node.settings_file import DiscoverySettings, Settings
from raftcache.node.startup import DataDirectory
from raftcache.protocol.join import JoinAnswer
from tests.raftcache.storage.snapshots import CONFIGURATION

STOP = object()


def answer(source, verdict, cluster_id="c1"):
    return JoinAnswer(cluster_id, source, "a", "claim", 1, verdict, configuration=CONFIGURATION)


@pytest.mark.parametrize("durability", ["fsync", "memory"])
@pytest.mark.parametrize(
    ("restore", "results", "expected"),
    [
        ("", [answer("a#0", "granted")], ("started", "c1")),
        ("", [answer("b#1", "granted")], ("started", "c1")),
        ("", [answer("b#1", "wait"), answer("b#1", "granted")], ("started", "c1")),
        ("", [answer("b#1", "wait"), None, answer("b#1", "granted", "c2")], ("started", "c2")),
        ("", [STOP], None),
        ("", [answer("b#1", "wait"), STOP], None),
        ("saved", [answer("a#0", "granted")], ("restored", "c1")),
        ("saved", [answer("b#1", "granted")], ("started", "c1")),
        ("saved", [answer("b#1", "wait"), answer("b#1", "granted")], ("started", "c1")),
    ],
)
def test_only_the_node_that_creates_the_cluster_restores_a_snapshot(
    monkeypatch, durability, restore, results, expected
):
    """``results`` has the answer of each run of the loop. None: the members are gone."""
    left, take_claim = list(results), Mock(return_value=("claim", 7))
    for name, fake in {
        "take_claim": take_claim,
        "read_export": Mock(),
        "read_source": Mock(),
        "_prepare": Mock(),
        "_restore": lambda home, *_: ("restored", home.cluster_id),
        "start_incarnation": lambda home, _: ("started", home.cluster_id),
    }.items():
        monkeypatch.setattr(procedure, name, fake)

    def run(node):
        result = left.pop(0)
        if isinstance(node, Discovery):
            assert (node.restores, node.expect) == (bool(restore), 2)
            node.found = result
        else:
            assert (node._request.claim, node.target.may_leave) == ("claim", True)
            node.granted = result
        return result is STOP

    sockets = ("client", "peer", "events", "admin")
    settings = Settings(
        format=1,
        cluster="c",
        node_id="a",
        directory="/a",
        discovery=DiscoverySettings(["ipc://peer", "ipc://b"], 2, restore),
        **{f"{name}_endpoint": f"ipc://{name}" for name in sockets},
    )
    home = DataDirectory(Mock(), "/a", "", "a", None, durability, 4_096, "boot")

    joined = procedure.join_cluster(
        settings, home, "", procedure.JoinDependencies(run, Mock(), Mock())
    )

    assert (joined and joined[1], left) == (expected, [])
    assert joined is None or joined[0].cluster_id == expected[1]
    assert take_claim.call_args.kwargs == {"is_kept": durability != "memory"}
    assert home.files.close.call_count == take_claim.call_count
