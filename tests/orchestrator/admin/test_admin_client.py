"""Requests for the membership: which node gets them, and when they are repeated."""

from contextlib import ExitStack
from types import SimpleNamespace

import pytest

from orchestrator.admin.membership import admin_client
from orchestrator.admin.membership.admin_client import change_members, read_members
from orchestrator.admin.sender import Sender
from orchestrator.errors import NoQuorum, TryAgain, UsageError
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder.state import new_state
from tests.support.fake_node import FakeNode, refusal

from .scripted import FOREVER_SECONDS, GONE

ADD = {"op": "member_add", "id": "n4", "peer": GONE, "client": GONE}


@pytest.fixture
def cluster(monkeypatch):
    """Return a function that starts n1, n2, … with these scripts; None is a node that is down."""
    monkeypatch.setattr(admin_client, "ASK_SECONDS", FOREVER_SECONDS)
    with ExitStack() as stack:

        def start(*scripts):
            nodes = [script and stack.enter_context(FakeNode(script)) for script in scripts]
            sockets = {f"n{n}": node.endpoint if node else GONE for n, node in enumerate(nodes, 1)}
            access = SimpleNamespace(admin_sender=lambda _state: Sender(sockets, None))
            return access, new_state(Spec(), len(nodes), 7400), nodes

        yield start


def member(name, leader):
    """Return the script of a node that reports only itself as a member."""
    own = {"id": name, "incarnation": 1, "peer": GONE, "client": GONE, "role": "voter"}
    known = leader and {"id": leader, "client": GONE}
    return lambda *_: {"node": name, "leader": known, "members": [own]}


def test_members_are_read_from_the_leader(cluster):
    access, state, _ = cluster(None, member("n2", None), member("n3", "n4"), member("n4", "n4"))

    assert [one.id for one in read_members(access, state).members] == ["n4"]
    assert state.leader.node == "n4"


@pytest.mark.parametrize(
    "first", [refusal("conflict"), refusal("no_leader"), refusal("timeout", "unknown")]
)
def test_a_change_is_repeated_with_the_name_of_the_member_as_its_id(cluster, first):
    answers = iter([first, {"members": []}])
    access, state, [node] = cluster(lambda *_: next(answers))

    assert change_members(access, state, ADD).members == []
    assert [request["id"] for request in node.requests] == ["n4", "n4"]


def test_a_change_is_repeated_at_another_node_if_the_first_one_ends(cluster):
    access, state, _ = cluster(lambda node, _request: node.die(), member("n2", "n2"))

    assert change_members(access, state, ADD).of("n2")


def test_an_invalid_change_is_not_repeated(cluster):
    access, state, [node] = cluster(lambda *_: refusal("bad_request"))

    with pytest.raises(UsageError, match="the cluster refused: as scripted"):
        change_members(access, state, ADD)
    assert len(node.requests) == 1


def test_requests_fail_at_the_deadline_if_no_node_runs(cluster, monkeypatch):
    access, state, _ = cluster(None)
    monkeypatch.setattr(admin_client, "ASK_SECONDS", 0.1)

    with pytest.raises(NoQuorum, match="there is no leader"):
        read_members(access, state)
    with pytest.raises(TryAgain, match=r"not committed after 0\.1 s"):
        change_members(access, state, ADD)
