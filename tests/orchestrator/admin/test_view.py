"""What is made of the words of the nodes, of supervisord and of the system."""

import pytest

from orchestrator.hosting import access
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder.paths import Paths
from orchestrator.hosting.folder.state import new_state
from orchestrator.hosting.processes.process import Sample
from orchestrator.hosting.supervision.supervisor import Child

from .test_failover import Answers


@pytest.fixture
def look(tmp_path, monkeypatch):
    """Return a view of three nodes that run and tell these statuses; some are paused."""

    def look(*statuses, paused=(), foreign=()):
        state = new_state(Spec(), 3, 7400)
        children = {f"n{k}": Child(f"n{k}", "RUNNING", k, 0) for k in (1, 2, 3)}

        class Keeps:
            def __init__(self, _paths):
                pass

            def children(self):
                return children

        def seen(pid):
            return Sample(
                created=1, paused=f"n{pid}" in paused, zombie=False, resident_bytes=pid * 1_000
            )

        monkeypatch.setattr(access, "Supervisor", Keeps)
        monkeypatch.setattr(access, "sample", seen)
        told = [
            {**one, "cluster_id": "0" * 32 if one["node"] in foreign else state.cluster_id}
            for one in statuses
        ]
        answers = Answers(*told)
        try:
            return access.observe(Paths(tmp_path, None), state, answers)
        finally:
            answers.close()

    return look


def tells(name, role, term):
    return {"node": name, "role": role, "term": term, "caught_up": True, "leader": {"id": "n1"}}


def test_the_leader_is_the_one_of_the_latest_term(look):
    """One that is cut off still says that it leads."""
    older, newer = tells("n1", "leader", 4), tells("n3", "leader", 5)

    for statuses in ([older, newer], [newer, older]):
        seen = look(*statuses, tells("n2", "follower", 5))
        assert (seen.leader, seen.term, seen.health) == ("n3", 5, "ok")


def test_nodes_in_term_0_report_no_leader(look):
    seen = look(tells("n1", "follower", 0), tells("n2", "follower", 0))

    assert (seen.leader, seen.term, seen.health) == (None, None, "no quorum")
    assert [node.term for node in seen.nodes] == [0, 0, None]


def test_status_from_a_node_of_another_cluster_is_ignored(look):
    seen = look(tells("n1", "leader", 4), tells("n2", "leader", 9), foreign=["n2"])

    assert (seen.leader, seen.term) == ("n1", 4)
    assert seen.node("n2").status is None
    assert seen.node("n2").state == "silent"


def test_a_process_and_its_memory_belong_to_their_node(look):
    seen = look(tells("n1", "leader", 4), paused=["n3"])

    assert [(node.pid, node.resident_bytes, node.state) for node in seen.nodes] == [
        (1, 1_000, "ready"),
        (2, 2_000, "silent"),
        (3, 3_000, "paused"),
    ]
    assert (seen.answering, seen.health) == (1, "no quorum")
