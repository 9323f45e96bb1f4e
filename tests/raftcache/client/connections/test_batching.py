"""Concurrent calls of the asyncio client are sent in batches, and keep their own outcomes."""

import asyncio
import threading
from typing import Any

import pytest

from raftcache.client import (
    AsyncClient,
    Conflict,
    DefiniteError,
    NoSpace,
    OutcomeUnknown,
    OverQuota,
    Timeout,
)
from raftcache.client.requests.specs import OPERATIONS_MAX
from tests.raftcache.client.scripted import ask
from tests.support.fake_node import FakeNode, Fields, Request, found, refusal
from tests.support.memory_node import serving
from tests.support.memory_store import MemoryStore
from tests.support.waiting import async_wait_until


def together(store, what, **options):
    """Run a coroutine function with a client that sends batches to a store."""
    with serving(store) as nodes:
        return ask(*nodes, what=what, coalesce=True, **options)


def sizes(store: MemoryStore) -> list[int]:
    """Return how many operations each request had."""
    return [len(request.get("ops", "1")) for request in store.requests]


def test_a_lone_call_is_no_batch(store):
    async def main(client: AsyncClient) -> None:
        await client.set("k", "v")
        assert await client.get("k") == b"v"

    together(store, main)

    assert store.ops() == ["set", "get"]


def test_the_calls_of_one_turn_are_one_request(store):
    async def main(client: AsyncClient) -> list[int]:
        return await asyncio.gather(*(client.incr("n") for _ in range(100)))

    assert sorted(together(store, main)) == list(range(1, 101))
    assert store.ops() == ["batch"]


def test_reads_and_writes_go_in_separate_batches(store):
    """A batch that only reads needs no log."""

    async def main(client: AsyncClient) -> None:
        await asyncio.gather(*(client.set(f"k{n}", "v") for n in range(5)), *map(client.get, "abc"))

    together(store, main)

    kinds = [{op["op"] for op in request["ops"]} for request in store.requests]
    assert sorted(map(sorted, kinds)) == [["get"], ["set"]]


def test_calls_made_while_a_batch_is_in_flight_are_batched(store):
    async def main(client: AsyncClient) -> None:
        async def writer(number: int) -> None:
            for turn in range(20):
                await client.set(f"{number}-{turn}", "v")

        await asyncio.gather(*(writer(number) for number in range(50)))

    together(store, main)

    assert sum(sizes(store)) == 1_000
    assert len(sizes(store)) < 200


def test_failed_operation_does_not_fail_the_rest_of_its_batch(store):
    async def main(client: AsyncClient) -> list[Any]:
        calls = [client.set("a", "1"), client.set("b", "1", if_mod_rev=77), client.set("c", "1")]
        return await asyncio.gather(*calls, return_exceptions=True)

    first, second, third = together(store, main)

    assert (first, third) == (1, 2)
    assert isinstance(second, Conflict)


def test_batch_is_limited_in_operations_and_bytes(store):
    async def main(client: AsyncClient) -> None:
        await asyncio.gather(*(client.set(f"k{n}", "v") for n in range(2_500)))
        await asyncio.gather(*(client.set(f"k{n}", b"v" * 100_000) for n in range(16)))

    together(store, main)

    counts = sizes(store)
    assert sum(counts) == 2_516
    assert max(counts) <= OPERATIONS_MAX
    large = [r for r in store.requests if sum(len(op["value"]) for op in _ops(r)) > 200_000]
    assert max(len(_ops(request)) for request in large) == 10


def _ops(request: Request) -> list[Request]:
    return request.get("ops", [request])


def test_numbers_stay_within_the_window_however_many_calls_there_are(store):
    async def main(client: AsyncClient) -> list[int]:
        return await asyncio.gather(*(client.incr("n") for _ in range(5_000)))

    assert sorted(together(store, main, exactly_once=True)) == list(range(1, 5_001))
    for request in store.requests:
        if request["op"] == "batch":
            assert all(request["ack"] < op["seq"] <= request["ack"] + 1_024 for op in _ops(request))


def test_a_batch_whose_answer_was_lost_is_sent_again_and_done_once(store):
    struck = []

    def trouble(node: FakeNode, request: Request) -> bool:
        if request["op"] != "batch" or struck:
            return False
        struck.append(node)
        node.die()
        return True

    store.trouble = trouble

    async def main(client):
        return await asyncio.gather(*(client.incr("n") for _ in range(50)))

    with serving(store, 2) as nodes:
        counts = ask(*nodes, what=main, coalesce=True, exactly_once=True)
    assert sorted(counts) == list(range(1, 51))


def test_lost_batch_reply_without_a_session_makes_only_writes_unknown():
    def dies(node: FakeNode, request: Request) -> Fields | None:
        both_here = len(node.requests) == 2
        if both_here:
            node.die()
        return None

    def answers(_node: FakeNode, request: Request) -> Fields:
        assert request["op"] == "batch"
        return {"results": [{"ok": True, **found(b"v")} for _ in request["ops"]]}

    async def main(client):
        return await asyncio.gather(
            *(client.incr("n") for _ in range(3)),
            *(client.get("k") for _ in range(3)),
            return_exceptions=True,
        )

    with FakeNode(dies) as first, FakeNode(answers) as second:
        outcomes = ask(first, second, what=main, coalesce=True)

    assert [type(outcome) for outcome in outcomes[:3]] == [OutcomeUnknown] * 3
    assert len({id(outcome) for outcome in outcomes[:3]}) == 3, "each has an error of its own"
    assert outcomes[3:] == [b"v"] * 3


def test_each_call_keeps_its_own_deadline():
    answer = threading.Event()

    def script(_node: FakeNode, request: Request) -> Fields:
        answer.wait(60)
        return {"results": [{"ok": True, "mod_rev": 5} for _ in request["ops"]]}

    async def main(client):
        patient = asyncio.create_task(client.set("a", "v", timeout=60))
        with pytest.raises(Timeout, match="may have been done"):
            await client.set("b", "v", timeout=0.2)
        answer.set()
        assert await patient == 5

    with FakeNode(script) as node:
        try:
            ask(node, what=main, coalesce=True)
        finally:
            answer.set()


def test_a_call_that_was_cancelled_before_its_batch_left_never_leaves(store):
    async def main(client: AsyncClient) -> None:
        task = asyncio.create_task(client.set("never", "v"))
        await asyncio.sleep(0)
        task.cancel()
        await client.set("k", "v")

    together(store, main)

    assert set(store.values) == {b"k"}


def test_a_batch_that_is_stuck_holds_up_others_only_for_a_moment():
    def script(_node: FakeNode, request: Request) -> Fields | None:
        return None if request["key"] == b"stuck" else {"mod_rev": 8}

    async def main(client: AsyncClient) -> None:
        stuck = asyncio.create_task(client.set("stuck", "v", timeout=60))
        await async_wait_until(lambda: len(node.requests) == 1)
        assert await client.set("k", "v", timeout=60) == 8
        assert not stuck.done()
        stuck.cancel()

    with FakeNode(script) as node:
        ask(node, what=main, coalesce=True)


def test_read_that_does_not_fit_a_batch_reply_is_retried_alone():
    def script(_node: FakeNode, request: Request) -> Fields:
        if request["op"] == "get":
            return found(b"large")
        first, *others = request["ops"]
        return {
            "results": [
                {"ok": True, **found(first["key"])},
                *(refusal("too_large") for _ in others),
            ]
        }

    async def main(client):
        return await asyncio.gather(*map(client.get, "abc"))

    with FakeNode(script) as node:
        assert ask(node, what=main, coalesce=True) == [b"a", b"large", b"large"]


def test_a_batch_is_divided_if_the_nodes_take_smaller_requests_only(store):
    def refuse(request: Request) -> Fields | None:
        return refusal("too_large") if len(request.get("ops", "")) > 30 else None

    async def main(client: AsyncClient) -> list[int]:
        await asyncio.gather(*(client.incr("n") for _ in range(100)))
        return await asyncio.gather(*(client.incr("n") for _ in range(100)))

    store.refuse = refuse

    assert sorted(together(store, main)) == list(range(101, 201))
    assert sum(count > 30 for count in sizes(store)) == 3  # 100 and twice 50, but not again


def test_a_batch_of_appends_that_is_divided_does_not_make_later_batches_smaller():
    counts = []

    def script(_node: FakeNode, request: Request) -> Fields:
        ops = request.get("ops", [])
        counts.append(len(ops))
        if len(ops) > 30 and ops[0]["op"] == "append":
            return refusal("too_large")
        return {"results": [{"ok": True, "size": 1, "value": 1}] * len(ops)}

    async def main(client):
        await asyncio.gather(*(client.append("a", "v") for _ in range(100)))
        await asyncio.gather(*(client.incr("n") for _ in range(100)))

    with FakeNode(script) as node:
        ask(node, what=main, coalesce=True)

    assert list(filter(None, counts)) == [100, 50, 25, 25, 50, 25, 25, 100]


def test_close_fails_pending_calls(store):
    store.trouble = lambda _node, request: request["op"] in {"set", "batch"}

    async def main(client: AsyncClient) -> None:
        first = asyncio.create_task(client.set("a", "v"))
        await async_wait_until(lambda: "set" in store.ops())
        second = asyncio.create_task(client.set("b", "v"))
        await asyncio.sleep(0)
        await client.close()
        outcomes = await asyncio.gather(first, second, return_exceptions=True)

        assert isinstance(outcomes[0], OutcomeUnknown)
        assert isinstance(outcomes[1], ValueError | OutcomeUnknown)
        with pytest.raises(ValueError, match="closed"):
            await client.set("c", "v")

    together(store, main)


def test_unreachable_cluster_gives_each_batched_call_a_definite_error(dead_endpoint):
    async def main() -> list[Any]:
        async with AsyncClient(dead_endpoint, exactly_once=False) as client:
            calls = (client.set(f"k{n}", "v", timeout=0.2) for n in range(5))
            return await asyncio.gather(*calls, return_exceptions=True)

    outcomes = asyncio.run(main())

    assert all(isinstance(outcome, DefiniteError) for outcome in outcomes)


def test_each_call_is_one_request_if_batching_is_off(store):
    with serving(store) as nodes:

        async def main(client: AsyncClient) -> None:
            await asyncio.gather(*(client.set(f"k{n}", "v") for n in range(10)))

        ask(*nodes, what=main)

    assert store.ops() == ["set"] * 10


@pytest.mark.parametrize("error", [OverQuota, NoSpace])
def test_a_write_is_not_refused_because_of_another_one_in_its_batch(store, error):
    def refuse(request: Request) -> Fields | None:
        keys = [op.get("key") for op in request.get("ops", [request])]
        return refusal(error.code) if b"large" in keys else None

    async def main(client: AsyncClient) -> list[Any]:
        writes = [client.set(key, "1") for key in ("a", "large", "b", "c")]
        return await asyncio.gather(*writes, return_exceptions=True)

    store.refuse = refuse

    assert [type(outcome) for outcome in together(store, main)] == [int, error, int, int]
