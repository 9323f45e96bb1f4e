"""Reads and writes of the command line: retries, errors and pages."""

import subprocess
import sys
from collections.abc import Sequence
from contextlib import ExitStack
from operator import methodcaller
from types import SimpleNamespace

import pytest

from orchestrator.admin.data.client import OneShotClient
from orchestrator.cli.commands.data import _ttl_seconds
from orchestrator.errors import (
    CheckFailed,
    NoCluster,
    NoQuorum,
    OutcomeUnknown,
    TryAgain,
    UsageError,
)
from raftcache.client import STR, Get, Set
from raftcache.client.requests.members import client_name
from raftcache.limits import TTL_MS_MAX
from tests.support.fake_node import FakeNode, Fields, Request, found, leader_at, refusal

from .scripted import FOREVER_SECONDS, GONE, client_of, nodes_of

MAY_HAVE_HAPPENED = "as scripted; it may or may not have happened"


def dies(node: FakeNode, _request: Request) -> None:
    node.die()


def has_a_value(_node: FakeNode, _request: Request) -> Fields:
    return found(b"value")


def writes(_node: FakeNode, _request: Request) -> Fields:
    return {"created": True, "mod_rev": 9}


def asked(nodes: Sequence[FakeNode]) -> list[int]:
    """Return how many requests other than `status` each node has received."""
    return [sum(request["op"] != "status" for request in node.requests) for node in nodes]


def test_an_error_does_not_deny_an_earlier_write(stack):
    def writes_once(node, request):
        return writes(node, request) if request["key"] == b"new" else refusal("conflict")

    client = client_of(stack, nodes_of(stack, writes_once))
    client.set(b"new", b"v")

    with pytest.raises(CheckFailed, match=r"^there is no such key$"):
        client.set(b"old", b"v", if_mod_rev=3)


@pytest.mark.parametrize(
    "write", [methodcaller("set", b"k", b"v"), methodcaller("batch", [Set(b"k", b"v")])]
)
def test_write_is_unknown_at_once_if_its_node_dies(stack, write):
    nodes = nodes_of(stack, dies, writes)

    with pytest.raises(OutcomeUnknown, match="n1 received the write but did not answer"):
        write(client_of(stack, nodes))

    assert asked(nodes) == [1, 0], "sent once, and nowhere else"


def test_read_is_retried_at_another_node_if_its_node_dies(stack: ExitStack) -> None:
    nodes = nodes_of(stack, dies, has_a_value)

    assert client_of(stack, nodes).get(b"k") == b"value"


def test_write_is_retried_at_another_node_only_after_a_definite_error(stack: ExitStack) -> None:
    def knows_no_leader(_node: FakeNode, _request: Request) -> Fields:
        return refusal("no_leader")

    nodes = nodes_of(stack, knows_no_leader, writes)

    assert client_of(stack, nodes).set(b"k", b"v") == 9
    assert asked(nodes) == [1, 1]


def test_reply_to_another_request_is_ignored(stack: ExitStack) -> None:
    def sends_garbage_first(node: FakeNode, _request: Request) -> Fields:
        node.send_raw(b"\xc1")
        node.send_raw(b"\x81\xa2id\x00")
        return found(b"value")

    nodes = nodes_of(stack, sends_garbage_first)

    assert client_of(stack, nodes).get(b"k") == b"value"


@pytest.mark.slow
def test_a_node_that_is_silent_costs_a_read_one_attempt(stack: ExitStack) -> None:
    """The kernel still accepts connections for a paused node."""
    nodes = nodes_of(stack, lambda _node, _request: None, has_a_value)

    assert client_of(stack, nodes).get(b"k") == b"value"
    assert asked(nodes) == [1, 1]


def test_silence_until_the_deadline_is_unknown_for_a_write_and_try_again_for_a_read(
    stack: ExitStack,
) -> None:
    def falls_silent(_node: FakeNode, request: Request) -> Fields | None:
        return found(b"value") if request["key"] == b"first" else None

    silent = client_of(stack, nodes_of(stack, falls_silent))
    silent.get(b"first")  # so that it has its connection before time counts
    silent.seconds = 0.2

    with pytest.raises(OutcomeUnknown):
        silent.incr(b"k")
    with pytest.raises(TryAgain, match=r"no node answered within 0\.2 s"):
        silent.get(b"k")


def test_without_a_quorum_nothing_is_sent(stack: ExitStack) -> None:
    (alone,) = nodes_of(stack, writes)

    with pytest.raises(NoQuorum, match="no quorum: 1 of 3 nodes are up, and 2 must agree"):
        client_of(stack, [alone, GONE, GONE]).set(b"k", b"v")

    assert asked([alone]) == [0]


def test_the_nodes_of_another_cluster_at_these_ports_are_left_alone(stack: ExitStack) -> None:
    foreign = nodes_of(stack, writes, writes, cluster_id="f" * 32)
    for attempt in (OneShotClient.incr, OneShotClient.get):
        with pytest.raises(NoCluster, match="another cluster uses"):
            attempt(client_of(stack, foreign), b"k")

    assert asked(foreign) == [0, 0]


def test_node_of_another_cluster_is_skipped(stack: ExitStack) -> None:
    own = nodes_of(stack, writes, writes)
    foreign = nodes_of(stack, writes, cluster_id="f" * 32)

    assert client_of(stack, [*foreign, *own]).set(b"k", b"v") == 9
    assert asked([*foreign, *own]) == [0, 1, 0]


@pytest.mark.slow
def test_the_cluster_id_is_checked_once_per_connection(stack: ExitStack) -> None:
    """Another cluster may take the port between two requests."""
    answers = iter([found(b"first"), None, found(b"second")])  # silence ends the connection
    [node] = nodes_of(stack, lambda *_: next(answers))
    client = client_of(stack, [node])

    assert [client.get(b"k") for _ in range(2)] == [b"first", b"second"]
    assert [request["op"] for request in node.requests] == ["status", "get", "get", "status", "get"]


def test_an_advertised_address_of_the_leader_is_not_used(stack: ExitStack) -> None:
    [advertised] = nodes_of(stack, writes)
    answers = iter([refusal("not_leader"), {"mod_rev": 9}, {"mod_rev": 10}])
    [given] = nodes_of(stack, lambda *_: next(answers) | leader_at(advertised.endpoint))
    client = client_of(stack, [given])

    assert [client.set(b"k", b"v") for _ in range(2)] == [9, 10]
    assert not advertised.requests


def test_a_follower_gets_the_whole_timeout_for_a_write(stack: ExitStack) -> None:
    """With less, the outcome of a write that it forwards to a slow leader would be unknown."""
    nodes = nodes_of(stack, writes, writes)

    client_of(stack, [GONE, *nodes]).set(b"k", b"v")

    assert nodes[0].requests[-1]["timeout_ms"] == 600_000


@pytest.mark.parametrize(
    ("reply", "expected", "message"),
    [
        (refusal("timeout", "unknown"), OutcomeUnknown, MAY_HAVE_HAPPENED),
        (refusal("internal", "unknown"), OutcomeUnknown, MAY_HAVE_HAPPENED),
        (refusal("conflict"), CheckFailed, "there is no such key; nothing was done"),
        (refusal("conflict", mod_rev=7), CheckFailed, "the key is at revision 7; nothing was done"),
        (refusal("wrong_type"), CheckFailed, "as scripted"),
        (refusal("out_of_range"), CheckFailed, "as scripted"),
        (refusal("bad_request"), UsageError, "as scripted"),
        (refusal("unsupported"), UsageError, "as scripted"),
        (refusal("too_large"), UsageError, "as scripted"),
        (refusal("forbidden"), UsageError, "as scripted"),
        (refusal("over_quota"), TryAgain, "n1: as scripted"),
        (refusal("no_space"), TryAgain, "n1: as scripted"),
    ],
)
def test_a_failed_write_is_sent_once_and_reported_with_the_message_of_the_node(
    stack: ExitStack, reply: Fields, expected: type[Exception], message: str
) -> None:
    nodes = nodes_of(stack, lambda *_: reply, writes)

    with pytest.raises(expected) as caught:
        client_of(stack, nodes).set(b"k", b"v")

    assert str(caught.value) == message
    assert asked(nodes) == [1, 0]


def test_batch_returns_the_outcomes_of_the_client_library(stack: ExitStack) -> None:
    results = [{"ok": True, "mod_rev": 9}, {"ok": True, "found": False}]
    nodes = nodes_of(stack, lambda *_: {"results": results})

    assert client_of(stack, nodes).batch([Set(b"k", b"v"), Get(b"other")]) == [9, None]


def test_ttl_above_the_maximum_is_a_usage_error() -> None:
    def given(ttl_ms: int) -> float | None:
        return _ttl_seconds(SimpleNamespace(options=SimpleNamespace(ttl=ttl_ms)))

    assert Set(b"k", b"v", ttl=given(TTL_MS_MAX)).fields(STR)["ttl_ms"] == TTL_MS_MAX
    with pytest.raises(UsageError, match=f"from 1 to {TTL_MS_MAX}"):
        given(TTL_MS_MAX + 1)


def test_a_local_read_needs_no_quorum(stack: ExitStack) -> None:
    [node] = nodes_of(stack, has_a_value)
    client = client_of(stack, [GONE, GONE, node])

    assert client.get(b"k", local=True) == b"value"
    with pytest.raises(NoQuorum):
        client.get(b"k")


def test_keys_are_deleted_although_the_leader_changes_meanwhile(stack: ExitStack) -> None:
    deletions: list[Request] = []

    def loses_the_first_answer(_node: FakeNode, request: Request) -> Fields:
        if request["op"] != "delete_range":
            return {"session": 7, "ttl_ms": 60_000}
        deletions.append(request)
        return {"deleted": 3} if len(deletions) > 1 else refusal("timeout", applied="unknown")

    client = client_of(stack, nodes_of(stack, loses_the_first_answer))

    assert client.delete_prefix(b"a", print) == 3
    assert [(request["session"], request["seq"]) for request in deletions] == [(7, 1), (7, 1)]


def test_a_session_has_the_name_of_the_process(stack):
    names = []

    def opens(_node, request):
        if request["op"] == "session_open":
            names.append(request.get("client"))
        return {"session": 7}

    with client_of(stack, nodes_of(stack, opens)).session():
        assert set(names) == {client_name()}


def test_the_outcome_of_a_deletion_by_prefix_is_unknown_if_the_cluster_stops(stack):
    def dies_while_deleting(node, request):
        return node.die() if request["op"] == "delete_range" else {"session": 7, "count": 3}

    with pytest.raises(OutcomeUnknown, match="some keys may have been deleted"):
        client_of(stack, nodes_of(stack, dies_while_deleting)).delete_prefix(b"a", print)


def test_a_refused_first_page_is_not_requested_again(stack):
    client = client_of(stack, nodes_of(stack, lambda *_: refusal("out_of_range")))
    with pytest.raises(CheckFailed):
        next(client.pages(b"a"))


class PagedKeys:
    """A script for the keys a0 to a9, with at most three on a page."""

    def __init__(self) -> None:
        self.pages: list[tuple[int, object]] = []

    def __call__(self, _node: FakeNode, request: Request) -> Fields:
        keys = [b"a%d" % number for number in range(10)]
        left = [key for key in keys if key > request.get("after", b"")]
        found = left[: min(3, request["limit"])]
        self.pages.append((request["limit"], request.get("at_rev")))
        items = [{"key": key, "mod_rev": 1, "create_rev": 1, "key_version": 1} for key in found]
        return {"items": items, "count": len(items), "more": len(found) < len(left), "at_rev": 42}


@pytest.mark.parametrize("limit", [None, 0, 1, 3, 4, 6, 10, 11])
def test_pages_are_joined_up_to_the_limit_at_one_revision(
    stack: ExitStack, limit: int | None
) -> None:
    paged = PagedKeys()
    client = client_of(stack, nodes_of(stack, paged))

    found = [item.key for page in client.pages(b"a", limit=limit) for item in page]

    assert found == [b"a%d" % number for number in range(10)][:limit]
    assert [at_rev for _, at_rev in paged.pages] == [None, 42, 42, 42][: len(paged.pages)]
    assert len(paged.pages) == -(-min(10, 10 if limit is None else limit) // 3)


def test_pages_go_on_at_a_later_revision_if_the_first_one_is_no_longer_kept(
    stack: ExitStack,
) -> None:
    paged = PagedKeys()

    def busy(node: FakeNode, request: Request) -> Fields:
        return refusal("compacted") if "at_rev" in request else paged(node, request)

    notes: list[str] = []
    client = client_of(stack, nodes_of(stack, busy))

    assert sum(map(len, client.pages(b"a", notify=notes.append))) == 10
    assert notes == ["many changes were made meanwhile: later keys are of a later revision"]


def test_the_leader_is_asked_first_and_learners_make_no_quorum(stack: ExitStack) -> None:
    nodes = nodes_of(stack, has_a_value, has_a_value, has_a_value)
    client = client_of(stack, nodes, leader="n2")

    client.get(b"k")

    assert asked(nodes) == [0, 1, 0]
    alone = client_of(stack, [GONE, GONE, nodes[0], nodes[1]])
    alone._state.nodes[3].voter = False
    with pytest.raises(NoQuorum, match="1 of 3 nodes are up"):
        alone.get(b"k")


def test_the_answer_to_a_request_that_was_given_up_is_not_that_of_the_next(
    stack: ExitStack,
) -> None:
    def late(node: FakeNode, request: Request) -> Fields | None:
        if request["key"] == b"slow":
            return None
        node.answer_late(found(b"slow"))
        return found(request["key"])

    client = client_of(stack, nodes_of(stack, late))
    assert client.get(b"first") == b"first"
    client.seconds = 0.1
    with pytest.raises(TryAgain):
        client.get(b"slow")
    client.seconds = FOREVER_SECONDS

    assert client.get(b"second") == b"second"


def test_many_keys_are_deleted_page_by_page_if_a_flush_is_refused(stack):
    paged = PagedKeys()
    last_seq = 99

    def answer(node: FakeNode, request: Request) -> Fields:
        if "limit" in request:
            return paged(node, request)
        if request["op"] == "delete_range":
            return refusal("too_large")
        if any(operation["seq"] > last_seq for operation in request.get("ops", ())):
            return refusal("no_space")
        return {"session": 7, "results": [{"ok": True, "deleted": 1}] * len(request.get("ops", ()))}

    client = client_of(stack, nodes_of(stack, answer))
    counts: list[int] = []

    assert client.delete_prefix(b"a", counts.append) == 10
    last_seq = 5
    with pytest.raises(OutcomeUnknown):
        client.delete_prefix(b"a", counts.append)
    assert counts == [3]


def test_the_commands_for_data_do_not_import_asyncio() -> None:
    """That import would take a large part of their time."""
    modules = (
        "orchestrator.cli.dispatch, orchestrator.cli.commands.data, orchestrator.hosting.access"
    )
    program = f"import sys, {modules}; sys.exit('asyncio' in sys.modules)"

    assert subprocess.run([sys.executable, "-c", program], check=False).returncode == 0
