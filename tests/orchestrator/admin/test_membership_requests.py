"""Requests for the membership: which node gets them, and when they are repeated."""

from contextlib import ExitStack, nullcontext
from types import SimpleNamespace
from unittest.mock import Mock

import msgspec
import pytest

from orchestrator.admin.cluster import Members
from orchestrator.admin.membership import requests
from orchestrator.admin.membership.operation import NewNode
from orchestrator.admin.membership.requests import MembershipRequests
from orchestrator.admin.remote.membership import RemoteOperation
from orchestrator.admin.sender import Sender
from orchestrator.errors import CheckFailed, NoQuorum, NoSuchNode, TryAgain, UsageError
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder.state import new_state
from tests.support.fake_node import FakeNode, refusal
from tests.support.views import THREE_READY

from .scripted import FOREVER_SECONDS, GONE

REPLACE = {"op": "member_replace", "id": "n4", "peer": GONE, "client": GONE}


@pytest.fixture
def cluster(monkeypatch):
    """Return a function that starts n1, n2, … with these scripts; None is a node that is down."""
    monkeypatch.setattr(requests, "ASK_SECONDS", FOREVER_SECONDS)
    with ExitStack() as stack:

        def start(*scripts):
            nodes = [script and stack.enter_context(FakeNode(script)) for script in scripts]
            sockets = {f"n{n}": node.endpoint if node else GONE for n, node in enumerate(nodes, 1)}
            access = SimpleNamespace(
                admin_sender=lambda _state: Sender(sockets, None),
                prober=Mock(),
                observe=lambda *_: THREE_READY,
            )
            return access, new_state(Spec(), len(nodes), 7400), nodes

        yield start


def member(name, leader):
    """Return the script of a node that reports only itself as a member."""
    own = {"id": name, "incarnation": 1, "peer": GONE, "client": GONE, "role": "voter"}
    known = leader and {"id": leader, "client": GONE}
    return lambda *_: {"node": name, "leader": known, "members": [own]}


def test_members_are_read_from_the_leader(cluster):
    access, state, _ = cluster(None, member("n2", None), member("n3", "n4"), member("n4", "n4"))

    assert [one.id for one in MembershipRequests(access, state).members().members] == ["n4"]
    assert state.leader.node == "n4"


@pytest.mark.parametrize(
    "first", [refusal("conflict"), refusal("no_leader"), refusal("timeout", "unknown")]
)
def test_a_change_is_repeated_with_the_name_of_the_member_as_its_id(cluster, first):
    answers = iter([first, {"members": []}])
    access, state, [node] = cluster(lambda *_: next(answers))

    assert MembershipRequests(access, state).commit(REPLACE).members == []
    assert [request["id"] for request in node.requests] == ["n4", "n4"]


def test_a_change_is_repeated_at_another_node_if_the_first_one_ends(cluster):
    access, state, _ = cluster(lambda node, _request: node.die(), member("n2", "n2"))

    assert MembershipRequests(access, state).commit(REPLACE).of("n2")


def test_an_invalid_change_is_not_repeated(cluster):
    access, state, [node] = cluster(lambda *_: refusal("bad_request"))

    with pytest.raises(UsageError, match="the cluster refused: as scripted"):
        MembershipRequests(access, state).commit(REPLACE)
    assert len(node.requests) == 1


def test_requests_fail_at_the_deadline_if_no_node_runs(cluster, monkeypatch):
    access, state, _ = cluster(None)
    monkeypatch.setattr(requests, "ASK_SECONDS", 0.1)

    with pytest.raises(NoQuorum, match="there is no leader"):
        MembershipRequests(access, state).members()
    with pytest.raises(TryAgain, match=r"not committed after \d+ s"):
        MembershipRequests(access, state).commit(REPLACE)


@pytest.mark.parametrize(
    ("action", "argument", "error", "change"),
    [
        ("add", NewNode("n3", "tcp://n3:1"), None, (["n3"], [])),
        ("add", NewNode("n2", GONE), None, None),
        ("add", NewNode("n2", "tcp://n3:1"), CheckFailed, None),
        ("remove", ["n2", "n2"], None, ([], ["n2"])),
        ("remove", ["n2,n9"], NoSuchNode, None),
        ("remove", ["leader"], NoSuchNode, None),
        ("remove", ["n1,n2"], UsageError, None),
    ],
)
def test_only_valid_changes_are_requested_from_other_hosts(action, argument, error, change):
    members = [*member("n1", None)()["members"], *member("n2", None)()["members"]]
    found = Mock(members=msgspec.convert({"members": members}, Members))
    access = Mock(is_remote=True, timeout=None, look_up=lambda: found, builds=dict)
    operation = RemoteOperation(access, pytest.fail)
    operation.executor, operation.observe = Mock(), lambda: THREE_READY

    with pytest.raises(error) if error else nullcontext():
        getattr(operation, action)(argument)

    begun = [call.args[0] for call in operation.executor().begin.call_args_list]
    assert [(one.added, one.removed) for one in begun] == ([change] if change else [])
