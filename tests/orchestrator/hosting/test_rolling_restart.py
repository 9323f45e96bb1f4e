"""A rolling restart never stops a node while the majority depends on it."""

from collections import Counter
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from orchestrator.admin.cluster import Members
from orchestrator.errors import TryAgain, UsageError
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder.state import new_state
from orchestrator.hosting.lifecycle import process_control
from orchestrator.hosting.membership import effects
from tests.support.shell import cluster_in
from tests.support.views import node, view_of


class SlowlyJoining:
    """Fake in-memory nodes. A restarted node catches up long before it becomes a voter again."""

    def __init__(self, size, polls):
        self.names = [f"n{number}" for number in range(1, size + 1)]
        self.stopped = []
        self.state = new_state(Spec(durability="memory"), size, 7400)
        self.view = view_of(*[node(name, status={}) for name in self.names])
        self.paths = None
        self._polls = polls
        self.learners = Counter()
        """For each learner, the number of ``members`` calls until it becomes a voter."""

    def choose(self):
        return list(self.names)

    def has_process(self, _name):
        return True

    def name_disk_faults(self, _names, _notify):
        pass

    def transfer_leadership_from(self, _names):
        pass

    def restart(self, names, _extend, _notify):
        assert not self.learners, f"{names} stopped while {list(self.learners)} could not vote"
        self.stopped += names
        self.learners.update(dict.fromkeys(names, self._polls))

    def observe(self):
        return self.view

    def members(self):
        self.learners -= Counter(list(self.learners))
        return Members(members=[member(name, joins=name in self.learners) for name in self.names])


def member(name, *, joins):
    return SimpleNamespace(id=name, joins=joins, leaves=False)


@pytest.fixture
def restart(paths, monkeypatch):
    def run(nodes, seconds):
        nodes.paths = paths
        monkeypatch.setattr(process_control, "_begin", lambda *_: nullcontext(nodes))
        monkeypatch.setattr(process_control, "await_started", lambda *_: nodes.view)
        monkeypatch.setattr(process_control, "_update_gateway", lambda *_, **__: None)
        monkeypatch.setattr(effects, "MembershipEffects", lambda *_: nodes)
        monkeypatch.setattr(effects, "QUIET_POLL_SECONDS", 0.001)
        process_control.restart(paths, ["all"], rolling=True, seconds=seconds)

    return run


@pytest.mark.parametrize("size", [1, 2])
def test_no_node_stops_if_the_other_nodes_could_not_return_its_data(restart, size):
    nodes = SlowlyJoining(size, polls=1)

    with pytest.raises(UsageError, match="would lose all data"):
        restart(nodes, 1)

    assert not nodes.stopped


@pytest.mark.parametrize("size", [3, 4, 5])
def test_each_node_is_a_voter_again_before_the_next_one_stops(restart, size):
    nodes = SlowlyJoining(size, polls=3)

    restart(nodes, seconds=60)

    assert (nodes.stopped, nodes.learners) == ([*nodes.names[1:], "n1"], {})


def test_no_other_node_stops_if_one_does_not_become_a_voter(restart):
    nodes = SlowlyJoining(3, polls=10**9)

    with pytest.raises(TryAgain, match="n2 has not become a voter"):
        restart(nodes, seconds=0.01)

    assert nodes.stopped == ["n2"]


@pytest.mark.processes
def test_data_in_memory_survives_with_slow_links(tmp_path):
    yaml = "nodes: 3\nbase_port: auto\nstorage: {durability: memory}\nchaos: {enabled: true}\n"
    with cluster_in(tmp_path, yaml) as shell:
        shell.document("set", "k", "kept")
        shell.document("link", "all", "all", "--delay", "20ms")

        shell.document("restart", "--rolling")

        assert shell("get", "k")[1] == "kept\n"
