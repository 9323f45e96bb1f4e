"""The state of a cluster, from the replies of its nodes and from their processes."""

from contextlib import closing
from types import SimpleNamespace

import pytest

from orchestrator.errors import UsageError
from orchestrator.hosting import access
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder.paths import Paths
from orchestrator.hosting.folder.state import new_state
from orchestrator.hosting.supervision.supervisor import Child
from raftcache.common.formats.key_files import Trusted, TrustedClient
from raftcache.common.system.process_state import Sample
from tests.support.views import FixedStatuses, node, view_of


@pytest.fixture
def observe(tmp_path, monkeypatch):
    """Return a view of three running nodes with these statuses."""

    def observe(*statuses, paused=(), foreign=()):
        state = new_state(Spec(), 3, 7400)
        children = {f"n{k}": Child(f"n{k}", "RUNNING", k, 0) for k in (1, 2, 3)}

        def seen(pid):
            return Sample(
                created=1, paused=f"n{pid}" in paused, zombie=False, resident_bytes=pid * 1_000
            )

        monkeypatch.setattr(
            access, "Supervisor", lambda _: SimpleNamespace(children=lambda: children)
        )
        monkeypatch.setattr(access, "sample", seen)
        replies = [
            {**one, "cluster_id": "0" * 32 if one["node"] in foreign else state.cluster_id}
            for one in statuses
        ]
        with closing(FixedStatuses(*replies)) as prober:
            return access.observe(Paths(tmp_path, None), state, prober)

    return observe


def status_of(name, role, term):
    return {"node": name, "role": role, "term": term, "caught_up": True, "leader": {"id": "n1"}}


def test_the_leader_is_the_one_of_the_latest_term(observe):
    older, newer = status_of("n1", "leader", 4), status_of("n3", "leader", 5)

    for statuses in ([older, newer], [newer, older]):
        seen = observe(*statuses, status_of("n2", "follower", 5))
        assert (seen.leader, seen.term, seen.health) == ("n3", 5, "ok")


def test_nodes_in_term_0_report_no_leader(observe):
    seen = observe(status_of("n1", "follower", 0), status_of("n2", "follower", 0))

    assert (seen.leader, seen.term, seen.health) == (None, None, "no quorum")
    assert [one.term for one in seen.nodes] == [0, 0, None]


def test_status_from_a_node_of_another_cluster_is_ignored(observe):
    seen = observe(status_of("n1", "leader", 4), status_of("n2", "leader", 9), foreign=["n2"])

    assert (seen.leader, seen.term) == ("n1", 4)
    assert seen.node("n2").status is None
    assert seen.node("n2").state == "silent"


def test_a_process_and_its_memory_belong_to_their_node(observe):
    seen = observe(status_of("n1", "leader", 4), paused=["n3"])

    assert [(one.pid, one.resident_bytes, one.state) for one in seen.nodes] == [
        (1, 1_000, "ready"),
        (2, 2_000, "silent"),
        (3, 3_000, "paused"),
    ]
    assert (seen.answering, seen.health) == (1, "no quorum")


@pytest.mark.parametrize(
    ("digests", "differing"),
    [
        ("aaa", ""),
        ("aba", "1"),
        ("ab", "01"),
        ("abc", "012"),
        ("aabb", "0123"),
        ("aabba", "23"),
        ("a--", ""),
        ("a-b", "02"),
        ("---", ""),
    ],
)
def test_nodes_outside_the_majority_of_those_that_report_their_trusted_keys_differ(
    digests, differing
):
    """``-`` is a node of a release that does not report them."""
    nodes = [
        node(str(place), status={} if digest == "-" else {"trusted_keys": digest})
        for place, digest in enumerate(digests)
    ]
    view = view_of(*nodes, leader="0", supervisor_running=None)

    assert "".join(view.differing_keys) == differing
    assert view.health == ("degraded" if differing else "ok")


def test_the_digest_of_trusted_keys_depends_on_all_but_their_order():
    def digest(cluster="ab", nodes=(("n1", "cd"), ("n2", "e")), client=("web", "read", "fg")):
        name, role, keys = client
        clients = {name: TrustedClient(role, list(keys))}
        return Trusted(
            1, list(cluster), {name: list(keys) for name, keys in nodes}, clients
        ).digest()

    assert digest("ba", (("n2", "e"), ("n1", "dc")), ("web", "read", "gf")) == digest()
    changed = [
        digest(cluster="a"),
        digest(nodes=(("n1", "cd"),)),
        digest(nodes=(("n1", "c"), ("n2", "e"))),
        digest(client=("web", "write", "fg")),
        digest(client=("web", "read", "f")),
    ]
    assert len({digest(), *changed}) == len(changed) + 1


@pytest.mark.parametrize(
    ("settings", "alarmed"),
    [
        ([["a/", "b/"], ["b/", "a/"], ["a/", "a/x", "b/"]], ""),
        ([["a/"], ["a/"], None], ""),
        ([["a/"], ["a/"], []], "2"),
        ([["a/"], [], []], "12"),
        ([["a/"], ["b/"], ["a/", "b/"]], "01"),
    ],
)
def test_nodes_that_protect_fewer_keys_than_another_node_have_an_alarm(settings, alarmed):
    """None is a node that does not report its settings."""
    nodes = [
        node(str(place), status={} if own is None else {"settings": {"never_evict": own}})
        for place, own in enumerate(settings)
    ]
    view = view_of(*nodes, leader="0", supervisor_running=None)

    assert "".join(name for name, _ in view.alarms) == alarmed
    assert all(alarm.startswith("never_evict_differs: ") for _, alarm in view.alarms)
    assert view.health == ("degraded" if alarmed else "ok")


def test_an_unknown_node_is_an_error_that_does_not_end_an_iteration():
    view = view_of(node("n1"), node("n2"))

    with pytest.raises(UsageError, match="no node is called 'n9'") as caught:
        list(map(view.node, ["n1", "n9", "n2"]))

    assert caught.value.hint == "the nodes are n1, n2"
