"""The asynchronous client when nodes refuse, stall and die; cancelling and closing it."""

import asyncio
import contextlib
import socket
from collections.abc import Awaitable
from typing import Any

import pytest

from raftcache.client import (
    AsyncClient,
    Conflict,
    Delete,
    Get,
    NoLeader,
    OutcomeUnknown,
    Set,
    Timeout,
    Unreachable,
)
from tests.raftcache.client.test_async_client import ask, client_of, until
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


def test_error_carries_the_fields_of_the_reply() -> None:
    with (
        FakeNode(always(refusal("conflict", mod_rev=4, value=b"v"))) as node,
        pytest.raises(Conflict, match="as scripted") as caught,
    ):
        ask(node, what=lambda client: client.set("k", "w", if_mod_rev=3))

    assert (caught.value.mod_rev, caught.value.value) == (4, b"v")


def test_a_mutation_refused_for_want_of_a_leader_is_sent_until_it_is_taken() -> None:
    answers = iter([refusal("no_leader"), refusal("overloaded", retry_after_ms=1), {"mod_rev": 1}])
    with FakeNode(lambda _node, _request: next(answers)) as node:
        assert ask(node, what=lambda client: client.set("k", "v")) == 1
    assert len(node.requests) == 3


def test_no_leader_till_the_deadline_is_definite() -> None:
    script = always(refusal("no_leader") | leader_at(None))
    with FakeNode(script) as node:
        ends_with(
            NoLeader, lambda s: ask(node, what=lambda client: client.set("k", "v", timeout=s))
        )


def test_call_keeps_its_own_timeout_while_another_opens_the_session() -> None:
    async def main(node: FakeNode) -> None:
        async with AsyncClient(node.endpoint) as client:
            patient = asyncio.create_task(client.set("k", "v", timeout=1_000))
            await until(lambda: node.requests)
            with pytest.raises(Unreachable, match="nothing was written"):
                await client.session(timeout=0.01)
            with pytest.raises(Unreachable, match="nothing was written"):
                await client.txn([], [Set("k", "w")], timeout=0.01)
            assert not patient.done()
            patient.cancel()

    with FakeNode(never) as node:
        asyncio.run(main(node))


def test_dead_node_is_skipped(dead_endpoint: str) -> None:
    with FakeNode(always({"mod_rev": 1})) as node:
        assert ask(dead_endpoint, node, what=lambda client: client.set("k", "v")) == 1


def test_call_without_a_reachable_node_raises_unreachable_at_the_deadline(
    dead_endpoint: str,
) -> None:
    ends_with(
        Unreachable,
        lambda s: ask(dead_endpoint, what=lambda client: client.set("k", "v", timeout=s)),
        match="no node could be reached",
    )


def test_a_node_that_appears_within_the_deadline_is_found(dead_endpoint: str) -> None:
    async def main(client: AsyncClient) -> None:
        with pytest.raises(Unreachable):
            await client.get("k", timeout=0.05)
        with FakeNode(always(found(b"v")), dead_endpoint):
            assert await client.get("k") == b"v"

    ask(dead_endpoint, what=main)


def test_node_without_a_handshake_is_skipped() -> None:
    """The kernel accepts connections for a stopped process: that is no node yet."""
    with socket.create_server(("127.0.0.1", 0)) as stopped:
        endpoint = f"tcp://127.0.0.1:{stopped.getsockname()[1]}"
        with FakeNode(always({"mod_rev": 1})) as node:
            assert ask(endpoint, node, what=lambda client: client.set("k", "v")) == 1


def test_lost_connection_makes_writes_unknown_and_retries_reads_elsewhere() -> None:
    """Each may have been applied; a second sending could apply it twice."""

    def dies_of_the_tenth(node: FakeNode, _request: Request) -> None:
        if len(node.requests) == 10:
            node.die()

    async def main(client: AsyncClient) -> list[Any]:
        return await asyncio.gather(
            *(client.incr(f"n{n}") for n in range(5)),
            *(client.get(f"k{n}") for n in range(5)),
            return_exceptions=True,
        )

    with FakeNode(dies_of_the_tenth) as first, FakeNode(always(found(b"v"))) as second:
        outcomes = ask(first, second, what=main)

    assert [type(outcome) for outcome in outcomes[:5]] == [OutcomeUnknown] * 5
    assert outcomes[5:] == [b"v"] * 5
    assert {request["op"] for request in second.requests} == {"get"}


@pytest.mark.parametrize(("operation", "repeated"), [(Get("a"), True), (Delete("a"), False)])
def test_a_batch_is_repeated_only_if_it_only_reads(
    operation: Get | Delete, *, repeated: bool
) -> None:
    reply = always({"results": [{"ok": True, **found(b"v")}]})
    expected = contextlib.nullcontext() if repeated else pytest.raises(OutcomeUnknown)
    with FakeNode(die) as first, FakeNode(reply) as second, expected:
        ask(first, second, what=lambda client: client.batch([operation, Set("b", "1")][:1]))
    assert len(second.requests) == repeated


def test_a_silent_node_ends_a_mutation_at_the_deadline_as_unknown() -> None:
    with FakeNode(never) as node:
        ends_with(
            Timeout,
            lambda s: ask(node, what=lambda client: client.set(f"k{s}", "v", timeout=s)),
            match="may have been done",
        )
    keys = [request["key"] for request in node.requests]
    assert 0 < len(keys) == len(set(keys)), "none is sent again"


def test_a_read_leaves_a_silent_node_for_another() -> None:
    with FakeNode(never) as paused, FakeNode(always(found(b"v"))) as node:
        assert ask(paused, node, what=lambda client: client.get("k")) == b"v"


def test_after_a_timeout_pending_calls_finish_and_new_ones_use_a_new_connection() -> None:
    """What was left unanswered stays in the old connection, and goes with it."""
    connections: dict[bytes, bytes] = {}

    def script(node: FakeNode, request: Request) -> Fields | None:
        connections[request["key"]] = node._envelope[0]
        if request["key"] != b"after":
            return None
        node.answer_late({"mod_rev": 7})
        return {"mod_rev": 8}

    async def main(client: AsyncClient) -> None:
        patient = asyncio.create_task(client.set("patient", "v"))
        with pytest.raises(Timeout):
            await client.set("brief", "v", timeout=0.1)
        [old] = client._transport._retired
        assert await client.set("after", "v") == 8
        assert await patient == 7
        assert old.closed

    with FakeNode(script) as node:
        ask(node, what=main)

    assert connections[b"patient"] == connections[b"brief"] != connections[b"after"]


async def wait_in_vain(client: AsyncClient, key: str) -> None:
    """Let a call end without an answer. On a busy host, some do not even connect in time."""
    while True:
        with contextlib.suppress(Unreachable):
            with pytest.raises(Timeout):
                await client.set(key, "v", timeout=0.02)
            return


def test_connections_kept_for_late_replies_are_limited() -> None:
    """Silences one after another must not pile up connections."""

    async def main(client: AsyncClient) -> int:
        patient = []
        most = 0
        for number in range(12):
            patient.append(asyncio.create_task(client.set(f"p{number}", "v")))
            await wait_in_vain(client, f"b{number}")
            client._routing._health.clear()
            most = max(most, len(client._transport._retired))
        done = [task for task in patient if task.done()]
        assert [type(task.exception()) for task in done] == [OutcomeUnknown] * len(done)
        for task in patient:
            task.cancel()
        return most

    with FakeNode(never) as node:
        assert ask(node, what=main, timeout=60) == 8


@pytest.mark.parametrize(
    "body",
    [b"", b"\xc1", b"\x80", b"hello", b"\x81\xa2ok\x01", b"\x82\xa2ok\xc3\xa2id\x90"],
)
def test_malformed_reply_is_dropped_and_counted(body: bytes) -> None:
    """Garbage from a wrong port must neither crash a client nor settle a call."""

    def script(node: FakeNode, _request: Request) -> None:
        node.send_raw(body)

    with FakeNode(script) as node:
        ends_with(
            Timeout,
            lambda s: ask(node, what=lambda client: client.set("k", "v", timeout=s)),
            match="1 frames were no reply",
        )


# Cancelling and closing


def test_call_cancelled_before_sending_is_never_sent() -> None:
    async def main(client: AsyncClient) -> None:
        task = asyncio.create_task(client.set("never", "v"))
        await asyncio.sleep(0)
        task.cancel()
        assert await client.get("k") == b"v"

    with FakeNode(always(found(b"v"))) as node:
        ask(node, what=main)

    assert [request["op"] for request in node.requests] == ["get"]


def test_reply_to_a_cancelled_call_is_not_matched_to_another_call() -> None:
    def script(node: FakeNode, request: Request) -> Fields | None:
        if request["key"] == b"first":
            return None
        node.answer_late(found(b"of the first"))
        return found(b"of the second")

    async def main(client: AsyncClient) -> None:
        task = asyncio.create_task(client.get("first"))
        await until(lambda: len(node.requests) == 1)
        task.cancel()
        assert await client.get("second") == b"of the second"

    with FakeNode(script) as node:
        ask(node, what=main)


def test_close_fails_in_flight_writes_as_unknown_and_reads_as_closed() -> None:
    async def main(client: AsyncClient) -> None:
        calls: list[Awaitable[Any]] = [
            asyncio.create_task(client.set("k", "v")),
            asyncio.create_task(client.get("k")),
        ]
        await until(lambda: len(node.requests) == 2)
        await client.close()
        await client.close()
        write, read = await asyncio.gather(*calls, return_exceptions=True)
        assert isinstance(write, OutcomeUnknown)
        assert isinstance(read, ValueError)
        with pytest.raises(ValueError, match="closed"):
            await client.get("k")

    with FakeNode(never) as node:
        ask(node, what=main)


def test_close_leaves_no_thread_and_no_socket(dead_endpoint: str) -> None:
    async def main() -> None:
        before = what_is_open()
        async with client_of(dead_endpoint, silent, node) as client:
            for _ in range(3):
                assert await client.get("k") == b"v"
        assert_nothing_is_left(before)

    with FakeNode(never) as silent, FakeNode(always(found(b"v"))) as node:
        asyncio.run(main())


def test_use_from_another_running_event_loop_is_refused() -> None:
    with FakeNode(always(found(b"v"))) as node:
        client = AsyncClient(node.endpoint)

        async def main() -> None:
            await client.get("k")
            await asyncio.to_thread(_use_in_another_loop, client)
            assert await client.get("k") == b"v"
            await client.close()

        asyncio.run(main())


def _use_in_another_loop(client: AsyncClient) -> None:
    with pytest.raises(RuntimeError, match="one event loop"):
        asyncio.run(client.get("k"))
