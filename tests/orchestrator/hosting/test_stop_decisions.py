"""Decisions about stops, with each durability, a learner and faults of the user."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from orchestrator.admin.cluster import KILLED
from orchestrator.admin.observe.election_wait import LeaderWait
from orchestrator.errors import OrchestratorError, UsageError
from orchestrator.hosting.folder import deleted_folder
from orchestrator.hosting.folder.restart_advice import full_restart, restart_of_nodes
from orchestrator.hosting.guard import require_expendable, require_stoppable
from orchestrator.hosting.last_copy import OnlyCopy
from orchestrator.hosting.lifecycle import process_control
from orchestrator.hosting.lifecycle.final_snapshots import take_final_snapshots
from orchestrator.hosting.lifecycle.planning.plan import Action
from orchestrator.hosting.lifecycle.volatile_data import (
    require_surviving_copies,
    require_surviving_majority,
    stop_loses_data,
)

pytestmark = pytest.mark.feature("stops")


def refused_if(condition, error):
    return pytest.raises(error) if condition else nullcontext()


@pytest.mark.parametrize("require", [require_stoppable, require_expendable])
def test_a_node_that_cannot_store_its_data_needs_the_folders_of_most_voters(described, require):
    """The folder of a voter counts even if it is down. That of a learner never counts."""
    paths, state = described.paths, described.state
    lacks_memory = require is require_expendable and described.has_silent_voter

    described.lose_folder("n1")
    with refused_if(described.is_in_memory and lacks_memory, OnlyCopy):
        require(paths, state, ["n1"])
    described.lose_folder("n2")
    with refused_if(not described.is_in_memory or lacks_memory, OnlyCopy):
        require(paths, state, ["n1"])

    assert described.asked == ([] if described.is_in_memory else ["n1", "n1"])


def test_the_lost_folder_of_a_silent_voter_is_no_copy(described):
    described.lose_folder("n1")
    described.lose_folder("n3")

    with refused_if(not described.is_in_memory, OnlyCopy):
        require_stoppable(described.paths, described.state, ["n1"])


def test_nodes_with_their_folders_may_all_be_stopped(described):
    require_stoppable(described.paths, described.state, described.names)

    assert described.asked == []
    assert stop_loses_data(described.paths) == described.is_in_memory


@pytest.mark.parametrize("second", [{}, {"role": "joining"}, {"joins": True}])
def test_data_in_memory_needs_a_majority_of_other_voters_that_have_it(described, second):
    """A paused node keeps its data. But a scenario relies only on nodes that answer."""
    described.statuses["n2"] = second
    is_killed = described.fault == KILLED

    with refused_if(described.is_in_memory and (second or is_killed), UsageError):
        require_surviving_copies(described.state, described.view(), ["n1"])
    with refused_if(described.is_in_memory and (second or described.has_silent_voter), OnlyCopy):
        require_expendable(described.paths, described.state, ["n1"])


def test_a_learner_does_not_count_in_a_restart_of_several_nodes(described):
    require_surviving_majority(described.state, ["n1", *described.names[3:]], "restart")
    with refused_if(described.is_in_memory, UsageError):
        require_surviving_majority(described.state, ["n1", "n2"], "restart")


def test_a_rolling_restart_needs_a_majority_of_other_ready_voters(described, monkeypatch):
    monkeypatch.setattr(process_control, "LeaderWait", lambda _: LeaderWait(0))
    operation = SimpleNamespace(paths=described.paths, state=described.state, view=described.view())

    process_control._await_majority_without(operation, "n3")
    with refused_if(described.fault != "no fault", OrchestratorError):
        process_control._await_majority_without(operation, "n2")


def test_up_restarts_nodes_only_with_three_connected_voters_and_data_on_disk(described):
    def restarts():
        return "n1" in described.plan(value_bytes=1).nodes(Action.RESTART)

    assert restarts() == (not described.is_in_memory and described.fault != "isolated")
    described.state.node("n2").voter = False
    assert not restarts()


def test_a_stop_asks_every_node_that_can_answer_for_a_snapshot(described):
    take_final_snapshots(described.paths, described.state, described.names, pytest.fail)

    silent = {"n3"} if described.has_silent_voter else set()
    assert set(described.asked) == set(described.names) - silent


def test_a_deleted_folder_has_the_data_only_with_the_files_of_most_voters(described, monkeypatch):
    monkeypatch.setattr(deleted_folder, "is_in_use", lambda _: True)

    described.lose_folder("n1")
    assert deleted_folder.has_data_on_disk(described.paths, described.state) != (
        described.is_in_memory
    )
    described.lose_folder("n2")
    assert not deleted_folder.has_data_on_disk(described.paths, described.state)


def test_the_advised_restart_exports_data_that_it_would_lose(described):
    assert ("export" in str(full_restart(described.state))) == described.is_in_memory
    assert "--rolling" in str(restart_of_nodes(described.state))
    described.state.node("n2").voter = False
    described.state.node("n3").voter = False
    assert ("export" in str(restart_of_nodes(described.state))) == described.is_in_memory
