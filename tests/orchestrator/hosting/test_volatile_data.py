"""``durability: memory``: when the data is reset, and when that is refused."""

from contextlib import nullcontext
from unittest.mock import Mock

import pytest

from orchestrator.admin.cluster import ASKED, MembershipChange
from orchestrator.errors import UsageError
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder.paths import Paths
from orchestrator.hosting.folder.state import (
    ClusterState,
    load,
    new_record,
    new_state,
    save,
)
from orchestrator.hosting.lifecycle.planning.inputs import Observed, Request
from orchestrator.hosting.lifecycle.planning.planner import make_plan
from orchestrator.hosting.lifecycle.volatile_data import (
    require_surviving_copies,
    require_surviving_majority,
    reset_folders,
    stop_loses_data,
)
from orchestrator.hosting.supervision.supervisor import Supervisor
from tests.support.views import node, view_of


def stopped_cluster(paths: Paths, durability: str) -> ClusterState:
    """Return a stopped cluster that has grown from three nodes to four."""
    state = new_state(Spec(durability=durability), 3, 7400)
    state.nodes.append(new_record("n4", "127.0.0.1", 7404, incarnation=7))
    state.bootstrapped = True
    state.saw_leader("n2", 9)
    (paths.data("n1")).mkdir()
    save(paths, state)
    return state


def state_after_up(state):
    return make_plan(Request(spec=Spec(durability="memory")), Observed(state=state)).state


def test_stopped_in_memory_cluster_restarts_with_a_new_id(paths: Paths) -> None:
    """With the old id, a leftover node could join it."""
    before = stopped_cluster(paths, "memory")
    messages: list[str] = []

    after = state_after_up(before)
    reset_folders(paths, before, messages.append)

    assert after.cluster_id != before.cluster_id
    assert not after.bootstrapped
    assert [(node.name, node.incarnation) for node in after.nodes] == [
        ("n1", 1),
        ("n2", 1),
        ("n3", 1),
        ("n4", 1),
    ]
    assert after.leader is None  # its term was another cluster's
    assert list(paths.nodes.iterdir()) == []
    assert paths.nodes.stat().st_mode & 0o777 == 0o700
    assert messages == [
        "no node was running, so the data in memory is lost: this is a new, empty cluster"
    ]


def test_a_restart_of_too_many_at_once_is_refused(paths: Paths) -> None:
    state = stopped_cluster(paths, "memory")

    require_surviving_majority(state, ["n1"], "restart")
    with pytest.raises(UsageError, match="would lose all data") as caught:
        require_surviving_majority(state, ["n1", "n2"], "restart")
    assert "restart --rolling" in caught.value.hint
    state.durability = "fsync"
    require_surviving_majority(state, ["n1", "n2", "n3", "n4"], "restart")


def test_a_node_that_was_still_learning_is_not_part_of_the_new_cluster(paths: Paths) -> None:
    before = stopped_cluster(paths, "memory")
    before.nodes[-1].voter = False
    before.change = MembershipChange(words="add", added=["n4"], step=ASKED)

    after = state_after_up(before)

    assert [node.name for node in after.nodes] == ["n1", "n2", "n3"]
    assert after.change is None


def test_data_in_memory_is_kept_while_one_node_runs(paths, monkeypatch):
    assert not stop_loses_data(paths)
    before = stopped_cluster(paths, "memory")
    assert not stop_loses_data(paths)
    children = {"n1": Mock(has_process=True), "n2": Mock(has_process=False)}
    monkeypatch.setattr(Supervisor, "children", lambda _: children)

    assert (load(paths), stop_loses_data(paths)) == (before, True)
    before.durability = "fsync"
    save(paths, before)
    assert not stop_loses_data(paths)


@pytest.mark.parametrize(
    ("durability", "third", "name", "is_refused"),
    [
        ("memory", {}, "n1", False),
        ("memory", {"pid": None}, "n1", True),
        ("memory", {"voter": False}, "n1", True),
        ("memory", {"status": {"role": "joining"}}, "n1", True),
        ("memory", {"status": {"joins": True}}, "n1", True),
        ("memory", {"pid": None}, "n3", False),
        ("fsync", {"pid": None}, "n1", False),
    ],
)
def test_a_restart_needs_a_majority_of_other_nodes_with_data(durability, third, name, is_refused):
    state = new_state(Spec(durability=durability), 3, 7400)
    view = view_of(node("n1"), node("n2"), node("n3", **third))
    refusal = pytest.raises(UsageError, check=lambda error: "bin/cluster" in error.hint)

    with refusal if is_refused else nullcontext():
        require_surviving_copies(state, view, [name])


def test_a_refused_restart_names_the_node_to_start_first():
    view = view_of(node("n1"), node("n2"), node("n3", state="killed", pid=None))

    with pytest.raises(UsageError) as caught:
        require_surviving_copies(new_state(Spec(durability="memory"), 3, 7400), view, ["n1"])

    assert caught.value.hint.endswith("bin/cluster start n3")
