"""Which calls of a batch are sent, and what the others say about their outcome."""

import asyncio

import pytest

from raftcache.client import OverQuota
from raftcache.client.connections.asyncio.batching import BatchQueue
from raftcache.client.requests import clock
from raftcache.client.requests.routing import Kind
from raftcache.client.requests.specs import RequestSpec


def submit(queue, key, deadline_ms):
    return queue.submit(RequestSpec("get", {"key": key}, queue._kind, dict), deadline_ms)


@pytest.mark.parametrize("op_kind", [Kind.READ, Kind.MUTATION])
def test_only_a_write_that_was_sent_may_have_been_done_at_its_deadline(op_kind, monkeypatch):
    async def main():
        sent, now_ms = asyncio.Event(), clock.now_ms()

        async def send(*_):
            sent.set()
            await asyncio.Event().wait()

        queue = BatchQueue(asyncio.get_running_loop(), op_kind, send)
        first = submit(queue, b"a", now_ms + 600_000)
        await sent.wait()
        second = submit(queue, b"b", now_ms + 600_000)
        monkeypatch.setattr(clock, "now_ms", lambda: now_ms + 700_000)
        queue._sweep()
        return first.exception(), second.exception()

    sent, unsent = asyncio.run(main())

    assert ("may have been done" in str(sent)) == (op_kind is Kind.MUTATION)
    assert (sent.applied, unsent.applied) == ("unknown", "no")


def test_a_cancelled_call_is_not_sent_again_when_its_batch_is_split():
    requests, calls = [], []

    async def send(spec, _deadline_ms):
        requests.append(spec.fields.get("key", spec.op))
        if spec.op == "batch":
            calls[0].cancel()
            raise OverQuota("refused")
        return {"ok": True}

    async def main():
        queue = BatchQueue(asyncio.get_running_loop(), Kind.MUTATION, send)
        calls.extend(submit(queue, key, clock.now_ms() + 600_000) for key in (b"a", b"b"))
        await calls[1]

    asyncio.run(main())

    assert requests == ["batch", b"b"]


def test_batches_are_smaller_while_another_is_in_flight():
    counts = []

    async def main():
        all_sent = asyncio.Event()

        async def send(spec, _deadline_ms):
            counts.append(len(spec.fields["ops"]))
            if sum(counts) == 14:
                all_sent.set()
            await all_sent.wait()
            return {"results": [{"ok": True}] * len(spec.fields["ops"])}

        queue = BatchQueue(asyncio.get_running_loop(), Kind.MUTATION, send)
        spec = RequestSpec("set", {"key": b"k", "value": bytes(100_000)}, Kind.MUTATION, dict)
        await asyncio.gather(*(queue.submit(spec, clock.now_ms() + 600_000) for _ in range(14)))

    asyncio.run(main())

    assert counts == [10, 2, 2]
