"""Both clients without a session, when nodes refuse, stall and die."""

import asyncio
import socket

import pytest

from raftcache import errors
from raftcache.client import (
    Conflict,
    NoLeader,
    OutcomeUnknown,
    Timeout,
    Unreachable,
)
from tests.raftcache.client.scripted import client_of, ops
from tests.support.fake_node import FakeNode, Fields, Request, found, leader_at, refusal
from tests.support.node_scripts import (
    always,
    assert_nothing_is_left,
    die,
    ends_with,
    never,
    what_is_open,
)

# Errors


def test_error_carries_the_fields_of_the_reply(kind):
    reply = refusal("conflict", mod_rev=4, value=b"v")
    with (
        FakeNode(always(reply)) as node,
        client_of(kind, node) as client,
        pytest.raises(Conflict, match="as scripted") as caught,
    ):
        client.set("k", "w", if_mod_rev=3)

    assert (caught.value.mod_rev, caught.value.value, caught.value.node) == (4, b"v", "n1")


@pytest.mark.parametrize(
    ("applied", "error"), [("no", errors.DefiniteError), ("unknown", errors.IndefiniteError)]
)
def test_an_unknown_code_is_judged_by_applied(kind, applied, error):
    with (
        FakeNode(always(refusal("from_the_future", applied))) as node,
        client_of(kind, node) as client,
        pytest.raises(error, match="from_the_future"),
    ):
        client.set("k", "v")
    assert len(node.requests) == 1


def test_a_hint_is_followed_and_remembered(kind):
    with FakeNode(always({"mod_rev": 1})) as leader:
        redirect = always(refusal("not_leader") | leader_at(leader.endpoint))
        with FakeNode(redirect) as follower, client_of(kind, follower, leader) as client:
            client.set("k", "v")
            client.set("k", "w")
        assert (len(follower.requests), len(leader.requests)) == (1, 2)


def test_dead_node_is_skipped(kind, dead_endpoint):
    with FakeNode(always({"mod_rev": 1})) as node, client_of(kind, dead_endpoint, node) as client:
        assert client.set("k", "v") == 1


def test_call_without_a_reachable_node_raises_unreachable_at_the_deadline(kind, dead_endpoint):
    with client_of(kind, dead_endpoint) as client:
        ends_with(Unreachable, lambda s: client.set("k", "v", timeout=s), match="no node could")


def test_a_node_that_appears_within_the_deadline_is_found(kind, dead_endpoint):
    with client_of(kind, dead_endpoint) as client:
        with pytest.raises(Unreachable):
            client.get("k", timeout=0.05)
        with FakeNode(always(found(b"v")), dead_endpoint):
            assert client.get("k") == b"v"


def test_a_silent_node_ends_a_mutation_at_the_deadline_as_unknown(kind):
    with FakeNode(never) as node, client_of(kind, node) as client:
        ends_with(
            Timeout, lambda s: client.set(f"k{s}", "v", timeout=s), match="may have been done"
        )
        assert node.received.acquire(timeout=30)
    keys = [request["key"] for request in node.requests]
    assert len(keys) == len(set(keys)), "a write was repeated"


def test_a_silent_node_ends_a_read_at_the_deadline(kind):
    with FakeNode(never) as node, client_of(kind, node) as client:
        ends_with(Timeout, lambda s: client.get("k", timeout=s))


def test_a_read_leaves_a_silent_node_for_another(kind):
    with (
        FakeNode(never) as paused,
        FakeNode(always(found(b"v"))) as node,
        client_of(kind, paused, node) as client,
    ):
        assert client.get("k") == b"v"


def test_node_without_a_handshake_is_skipped(kind):
    """The kernel accepts connections even for a stopped process."""
    with socket.create_server(("127.0.0.1", 0)) as stopped:
        endpoint = f"tcp://127.0.0.1:{stopped.getsockname()[1]}"
        with FakeNode(always({"mod_rev": 1})) as node, client_of(kind, endpoint, node) as client:
            assert client.set("k", "v") == 1


def test_a_connection_that_dies_makes_a_mutation_unknown_and_it_is_not_sent_again(kind):
    with (
        FakeNode(die) as first,
        FakeNode(always({"value": 1})) as second,
        client_of(kind, first, second) as client,
    ):
        with pytest.raises(OutcomeUnknown, match="connection ended") as caught:
            client.incr("n")

        assert not isinstance(caught.value, Timeout)
        assert (len(first.requests), len(second.requests)) == (1, 0)
        assert client.incr("n") == 1


def test_a_connection_that_dies_sends_a_read_elsewhere(kind):
    with (
        FakeNode(die) as first,
        FakeNode(always(found(b"v"))) as second,
        client_of(kind, first, second) as client,
    ):
        assert client.get("k") == b"v"


def test_refused_write_is_sent_again_until_it_is_accepted(kind):
    answers = iter([refusal("no_leader"), refusal("overloaded", retry_after_ms=1), {"mod_rev": 1}])
    with FakeNode(lambda _node, _request: next(answers)) as node, client_of(kind, node) as client:
        assert client.set("k", "v") == 1
    assert ops(node) == ["set", "set", "set"]


def test_no_leader_till_the_deadline_is_definite(kind):
    script = always(refusal("no_leader") | leader_at(None))
    with FakeNode(script) as node, client_of(kind, node) as client:
        ends_with(NoLeader, lambda s: client.set("k", "v", timeout=s))


# Stray replies


def test_a_late_answer_is_never_taken_for_another_request(kind):
    def script(node: FakeNode, request: Request) -> Fields | None:
        if request["key"] == b"slow":
            return None
        node.answer_late(found(b"of the first"))
        return found(b"of the second")

    with FakeNode(script) as node, client_of(kind, node) as client:
        ends_with(Timeout, lambda s: client.get("slow", timeout=s))
        assert client.get("quick") == b"of the second"


def test_an_answer_to_another_id_on_the_same_connection_is_dropped(kind):
    def script(node: FakeNode, request: Request) -> Fields:
        node._reply(node._envelope, {"id": request["id"] - 1}, found(b"stale"))
        node._reply(node._envelope, {"id": str(request["id"])}, found(b"alike"))
        return found(b"mine")

    with FakeNode(script) as node, client_of(kind, node) as client:
        assert [client.get("k"), client.get("k")] == [b"mine", b"mine"]


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"\xc1",
        b"\x80",
        pytest.param(b"\x90" * 5_000, id="long"),
        b"hello",
        b"\x81\xa2ok\x01",
        b"\xdf\xff\xff",
        b"\x82\xa2ok\xc3\xa2id\x90",
    ],
)
def test_malformed_reply_is_dropped_and_counted(kind, body):
    def script(node: FakeNode, _request: Request) -> None:
        node.send_raw(body)

    with FakeNode(script) as node, client_of(kind, node) as client:
        ends_with(
            Timeout, lambda s: client.set("k", "v", timeout=s), match="1 frames were not replies"
        )


def test_close_leaves_no_thread_and_no_socket(kind, dead_endpoint):
    with FakeNode(never) as silent, FakeNode(always(found(b"v"))) as node:
        before = what_is_open()
        with client_of(kind, dead_endpoint, silent, node) as client:
            for _ in range(3):
                assert client.get("k") == b"v"
        assert_nothing_is_left(before)


def test_closed_client_refuses_calls_and_close_is_idempotent(kind, dead_endpoint):
    with client_of(kind, dead_endpoint) as client:
        client.close()

    with pytest.raises(ValueError, match="closed"):
        asyncio.run(client.inner.get("k"))
