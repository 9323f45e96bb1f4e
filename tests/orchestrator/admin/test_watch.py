"""`watch`: failures of nodes, and its output."""

import copy
import itertools
from contextlib import ExitStack
from typing import Any

import pytest

from orchestrator.admin.data.client import OneShotClient
from orchestrator.admin.data.watch import WatchStream
from orchestrator.cli.commands.data import ChangePrinter
from orchestrator.cli.console import Console
from orchestrator.errors import CheckFailed, NoCluster, TryAgain, UsageError
from raftcache.client.requests.value_codecs import BYTES
from raftcache.client.watch import Cursor
from tests.support.fake_node import FakeNode, Fields, Request, Script, refusal
from tests.support.waiting import wait_until

from .scripted import CLUSTER_ID, FOREVER_SECONDS, GONE, nodes_of, state_of

LEADER = {"id": "n1", "client": GONE}
NEW_CLUSTER_ID = "f" * 32


def event(rev: int) -> dict[str, Any]:
    return {"kind": "set", "rev": rev, "key": b"k", "value": b"%d" % rev, "is_last": True}


def sends_one(leader: Any = LEADER) -> Script:
    """Return a script that sends one change in each reply."""

    def answer(_node: FakeNode, request: Request) -> Fields:
        rev = request.get("from_rev", 7)
        if not request["wait_ms"]:
            return {"events": [], "next_rev": rev, "leader": leader}
        return {"events": [event(rev)], "next_rev": rev + 1, "leader": leader}

    return answer


def watching(
    stack: ExitStack,
    nodes: list[FakeNode | str],
    *,
    from_rev: int | None = 1,
    seconds: float = FOREVER_SECONDS,
    loaded_id: str = CLUSTER_ID,
) -> tuple[WatchStream, list[str]]:
    """Return a watch of n1, n2, … and the list of its messages."""
    state = state_of(nodes)
    client = OneShotClient(state, seconds=seconds)
    stack.callback(client.close)
    notes: list[str] = []
    cursor = Cursor(BYTES, b"k", None, from_rev=from_rev, prev=False)
    loaded = copy.copy(state)
    loaded.cluster_id = loaded_id
    stream = WatchStream(
        client, lambda: loaded, cursor, note=notes.append, explain=lambda: "none answers"
    )
    return stream, notes


def test_watch_resumes_at_another_node_from_the_next_revision(stack: ExitStack) -> None:

    def sends_two_and_dies(node: FakeNode, request: Request) -> Fields | None:
        if request["from_rev"] <= 2:
            return sends_one()(node, request)
        node.die()
        return None

    first, second = nodes_of(stack, sends_two_and_dies, sends_one())
    stream, notes = watching(stack, [first, second])

    revs = [change["rev"] for change in itertools.islice(stream.events(), 5)]

    assert revs == [1, 2, 3, 4, 5]
    asked = [request["from_rev"] for request in second.requests if request["op"] == "watch"]
    assert asked[0] == 3
    assert notes == ["n1 does not answer any more: continues at n2"]


@pytest.mark.slow
def test_watch_stays_at_a_node_whose_reply_was_late(stack: ExitStack) -> None:
    def never_answers(_node: FakeNode, _request: Request) -> None:
        return None

    def answers_after_the_other_was_asked(node: FakeNode, request: Request) -> Fields | None:
        wait_until(lambda: second.requests)
        return sends_one()(node, request)

    first, second = nodes_of(stack, answers_after_the_other_was_asked, never_answers)
    stream, notes = watching(stack, [first, second], from_rev=None)

    assert next(stream.events())["rev"] == 7
    assert not any(request.get("wait_ms") for request in second.requests)
    assert notes == []


def test_watch_reports_an_outage_and_its_end(
    stack: ExitStack, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("orchestrator.admin.data.watch.TIMEOUT_SECONDS", 0)
    refusals = itertools.repeat(refusal("no_leader"), 3)

    def answers_late(node: FakeNode, request: Request) -> Fields | None:
        return next(refusals, None) or sends_one()(node, request)

    stream, notes = watching(stack, nodes_of(stack, answers_late))

    assert next(stream.events())["rev"] == 1
    assert notes == [
        "none answers\nthe watch continues as soon as a node answers",
        "n1 answers again: the watch continues",
    ]


def test_start_revision_is_fixed_before_the_first_event(stack: ExitStack) -> None:
    """Otherwise the changes in a lost first reply would be missed."""
    (node,) = nodes_of(stack, sends_one())
    stream, _ = watching(stack, [node], from_rev=None)

    assert stream.begin() == 7
    assert next(stream.events())["rev"] == 7


@pytest.mark.parametrize(
    ("reply", "rev"),
    [({"events": [], "next_rev": 1, "leader": None}, 1), (refusal("no_leader", next_rev=5), 5)],
    ids=["cut off", "stopping"],
)
def test_watch_leaves_a_node_without_a_leader_at_the_revision_that_it_reports(stack, reply, rev):
    stream, _ = watching(stack, nodes_of(stack, lambda *_: reply, sends_one()))
    assert next(stream.events())["rev"] == rev


def test_compacted_revisions_are_reported(stack: ExitStack) -> None:

    def has_forgotten(_node: FakeNode, _request: Request) -> Fields:
        return refusal("compacted", oldest=9)

    stream, _ = watching(stack, list(nodes_of(stack, has_forgotten)), from_rev=4)

    with pytest.raises(CheckFailed, match="the changes from revision 4 to 8 are no longer stored"):
        next(stream.events())


@pytest.mark.parametrize("from_rev", [None, 1])
def test_watch_ends_when_the_folder_has_a_new_cluster(
    stack: ExitStack, from_rev: int | None
) -> None:
    """The replies have no cluster id, like those of older releases."""

    def dies_while_holding(node: FakeNode, request: Request) -> Fields | None:
        if not request["wait_ms"]:
            return sends_one()(node, request)
        node.die()
        return None

    nodes = [
        *nodes_of(stack, dies_while_holding),
        *nodes_of(stack, sends_one(), cluster_id=NEW_CLUSTER_ID),
    ]
    stream, _ = watching(stack, list(nodes), from_rev=from_rev, loaded_id=NEW_CLUSTER_ID)

    with pytest.raises(CheckFailed, match="a new cluster has replaced"):
        next(stream.events())


def test_watch_ends_before_it_yields_a_change_of_another_cluster(stack: ExitStack) -> None:
    def is_replaced(node: FakeNode, request: Request) -> Fields:
        cluster_id = CLUSTER_ID if request["from_rev"] == 1 else NEW_CLUSTER_ID
        return {**sends_one()(node, request), "cluster_id": cluster_id}

    events = watching(stack, list(nodes_of(stack, is_replaced)))[0].events()

    assert next(events)["rev"] == 1
    with pytest.raises(CheckFailed, match="a new cluster has replaced"):
        next(events)


def test_invalid_watch_request_is_not_retried(stack: ExitStack) -> None:
    def refuses(_node: FakeNode, _request: Request) -> Fields:
        return refusal("too_large")

    (node,) = nodes_of(stack, refuses)
    stream, _ = watching(stack, [node])

    with pytest.raises(UsageError):
        next(stream.events())
    assert sum(request["op"] == "watch" for request in node.requests) == 1


def test_watch_does_not_start_without_a_reachable_node(stack: ExitStack) -> None:
    with pytest.raises(NoCluster):
        watching(stack, [GONE, GONE], from_rev=None)[0].begin()


def test_watch_does_not_start_without_a_leader(stack: ExitStack) -> None:
    (node,) = nodes_of(stack, lambda _node, _request: refusal("no_leader"))

    with pytest.raises(TryAgain):
        watching(stack, [node], from_rev=None, seconds=0.3)[0].begin()


def test_each_change_is_a_line_of_columns(capsys: pytest.CaptureFixture[str]) -> None:
    printer = ChangePrinter(Console("watch", as_json=False), prev=True)
    for change in (
        {"kind": "set", "rev": 7, "key": b"user:1", "value": b"ada", "prev": None},
        {"kind": "delete", "rev": 8, "key": b"user:1", "value": None, "prev": b"ada"},
        {"kind": "set", "rev": 1234567, "key": b"a-very-long-key", "value": b"1\n2\x1b[2J"},
        {"kind": "expire", "rev": 1234568, "key": b"\xff", "value": None, "prev_omitted": True},
        {"kind": "set", "rev": 1234569, "key": b"k", "value": b"x" * 5000, "prev": b""},
    ):
        printer.print_change(change)

    assert capsys.readouterr().out.splitlines() == [
        "    7  set     user:1        ada  (new)",
        "    8  delete  user:1        (before: ada)",
        r"1234567  set     a-very-long-key  1\n2\x1b[2J  (new)",
        r"1234568  expire  \xff             (before: left out, a collection or too large)",
        f"1234569  set     k                {'x' * 200}… (5,000 bytes)  (before: )",
    ]


def test_under_json_each_change_is_a_document(capsys: pytest.CaptureFixture[str]) -> None:
    ChangePrinter(Console("watch", as_json=True), prev=False).print_change(
        {"kind": "set", "rev": 7, "key": b"\xff", "value": b"a"}
    )

    assert capsys.readouterr().out == (
        '{"schema": 1, "kind": "set", "rev": 7, "key": {"b64": "/w=="}, "value": "a"}\n'
    )
