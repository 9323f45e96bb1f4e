"""The final check compares the histories of all nodes."""

from typing import Any

import pytest
from msgspec.structs import replace

from orchestrator.verification.simulation.cluster import SimulatedCluster
from orchestrator.verification.simulation.profile import CALM
from orchestrator.verification.simulation.verdict.final_state import check_final_state
from orchestrator.verification.simulation.workload.history import RunHistory
from raftcache.store.model.records import Change
from tests.support.simulated_nodes import isolate

KEY = b"k"
NEWEST_REV = 40


@pytest.fixture
def cluster() -> SimulatedCluster:
    """An idle cluster with forty revisions."""
    cluster = SimulatedCluster(1, CALM).up()
    leader = cluster.elect()
    for number in range(NEWEST_REV):
        assert cluster.ask(leader, "set", key=KEY, value=b"%d" % number)["ok"]
    cluster.elect()
    return cluster


def test_final_check_tolerates_a_node_lagging_behind_a_late_request(
    cluster: SimulatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    first, leader, ask = cluster.names[0], cluster.leader(), cluster.ask
    lagging = max(set(cluster.names) - {leader})
    late: list[bool] = []

    def ask_and_be_late(node: str, op: str, **fields: Any) -> dict[str, Any]:
        reply = ask(node, op, **fields)
        if not late:
            assert leader is not None
            isolate(cluster, lagging)
            late.extend(ask(leader, "incr", key=b"late")["ok"] for _ in range(2))
            cluster.run_until(lambda: revision_of(first) == NEWEST_REV + 2)
        return reply

    def revision_of(name: str) -> int:
        return cluster.process(name).server.store.store_rev

    monkeypatch.setattr(cluster, "ask", ask_and_be_late)

    check_final_state(cluster, RunHistory(cluster.profile))

    assert late == [True, True]
    assert (revision_of(lagging), revision_of(first)) == (NEWEST_REV, NEWEST_REV + 2)


@pytest.mark.parametrize("back", [1, 5, 30])
def test_final_check_detects_divergent_history(cluster: SimulatedCluster, back: int) -> None:
    past = cluster.process(cluster.names[-1]).server.store.keyspace.history._steps
    change = past[-back]
    assert isinstance(change, Change), "each set had an entry of its own"
    assert change.before is not None
    past[-back] = replace(change, before=replace(change.before, value=b"never"))

    with pytest.raises(AssertionError, match=f"one state at revision {NEWEST_REV - back}"):
        check_final_state(cluster, RunHistory(cluster.profile))


def test_final_check_detects_missing_history(cluster: SimulatedCluster) -> None:
    keyspace = cluster.process(cluster.names[-1]).server.store.keyspace
    keyspace.forget(keyspace.store_rev)

    with pytest.raises(AssertionError, match=f"one state at revision {NEWEST_REV - 1}"):
        check_final_state(cluster, RunHistory(cluster.profile))
