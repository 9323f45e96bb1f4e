"""Operations of several connections share requests, but not their errors."""

import asyncio
from types import SimpleNamespace

import pytest

from raftcache import errors
from raftcache.client.raw import OneWrite
from raftcache.client.requests.sessions import WINDOW
from raftcache.gateway.redis.backend import OPERATIONS_MAX, Backend
from raftcache.gateway.redis.commands import large
from raftcache.gateway.redis.commands.plans import Plan, ok
from raftcache.gateway.redis.transactions.split import SplitTransaction
from raftcache.limits import BATCH_OPS_MAX, GROUP_OPS_MAX


def backend_of(perform):
    return Backend(SimpleNamespace(_perform=perform, _send_now=lambda *_: False), 600, 100)


def execute_together(op, answer):
    """Execute ``op`` for the keys a, b and c at once; return the outcomes and the requests."""
    requests = []

    async def perform(spec, _seconds):
        requests.append("".join(op["key"] for op in spec.fields.get("ops", [spec.fields])))
        return {"results": answer(requests[-1])}

    async def run():
        backend = backend_of(perform)
        work = [backend.execute([{"op": op, "key": key}]) for key in "abc"]
        return await asyncio.gather(*work, return_exceptions=True)

    return asyncio.run(run()), requests


@pytest.mark.parametrize(
    ("error", "failed"),
    [
        *((kind, "b") for kind in (errors.OverQuota, errors.NoSpace)),
        *((kind, "b") for kind in (errors.TooLarge, errors.BadRequest)),
        *((kind, "abc") for kind in (errors.Timeout, errors.NoLeader)),
    ],
)
def test_writes_are_sent_again_only_if_one_of_them_was_refused(error, failed):
    def answer(keys):
        if "b" in keys:
            raise error("refused")
        return [{"ok": True, "key": key} for key in keys]

    outcomes, requests = execute_together("set", answer)

    assert [type(one) for one in outcomes] == [error if key in failed else list for key in "abc"]
    assert requests == (["abc", "a", "bc", "b", "c"] if failed == "b" else ["abc"])


@pytest.mark.parametrize(("op", "expected"), [("get", ["abc", "bc", "c"]), ("incr", ["abc"])])
def test_only_reads_are_repeated_if_the_reply_had_no_room(op, expected):
    def answer(keys):
        return [
            {"ok": True, "key": keys[0]},
            *({"ok": False, "error": "too_large", "message": ""} for _ in keys[1:]),
        ]

    outcomes, requests = execute_together(op, answer)

    assert requests == expected
    assert [one["key"] for [one] in outcomes if one["ok"]] == [keys[0] for keys in expected]


def sets(key, count):
    return [{"op": "set", "key": b"%b%d" % (key, n), "value": b""} for n in range(count)]


async def mset(backend, operations):
    await large.in_parts(backend, Plan(operations, ok), None, [])


async def split(backend, operations):
    transaction = SplitTransaction()
    await transaction.add(Plan(operations, ok))
    with backend.reservations.reserve({}) as reservation:
        await transaction.run(backend, reservation)


@pytest.mark.parametrize("bulk_call", [mset, split])
@pytest.mark.parametrize("count", [OPERATIONS_MAX, BATCH_OPS_MAX, GROUP_OPS_MAX + 1])
def test_bulk_calls_and_other_writes_leave_each_other_sequence_numbers(bulk_call, count):
    """A write that finds too few would wait until its timeout while others take the free ones."""
    in_flight, totals, sent = [], [], []

    async def perform(spec, _seconds):
        operations = spec.fields["ops" if spec.op == "batch" else "do"]
        sent.extend(one["key"][:1] for one in operations)
        in_flight.append(
            numbers := 1 if "do" in spec.fields or type(operations) is OneWrite else len(operations)
        )
        totals.append(sum(in_flight))
        for _ in range(10):
            await asyncio.sleep(0)
        in_flight.remove(numbers)
        return {"results": [{"ok": True}] * len(operations)}

    async def run():
        backend = backend_of(perform)
        bulk_calls = [bulk_call(backend, sets(key, count)) for key in (b"a", b"b")]
        await asyncio.gather(*bulk_calls, backend.execute(sets(b"c", 100)))

    asyncio.run(run())

    assert max(totals) <= WINDOW // 2
    assert len(sent) == 2 * count + 100
    assert sent.index(b"c") <= 2 * BATCH_OPS_MAX
