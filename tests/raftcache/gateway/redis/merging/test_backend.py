"""Operations that the parts of a gateway hand to its backend in the same turn."""

import asyncio
import math
from random import Random

import pytest

from raftcache.errors import NoSpace
from raftcache.gateway.redis.backend.command_queue import Lane
from raftcache.gateway.redis.backend.context import CommandContext
from raftcache.gateway.redis.blocking.kept_pops import Arrivals
from raftcache.gateway.redis.blocking.unacknowledged import UnacknowledgedPops
from raftcache.gateway.redis.jobs.callers import Caller
from raftcache.gateway.redis.jobs.connected_workers import ConnectedWorkers
from tests.raftcache.store.elements import pop, push
from tests.support.effort import scaled
from tests.support.waiting import BOUND_S

pytestmark = pytest.mark.parametrize("seed", range(scaled(5)))


def test_reads_of_which_some_need_revisions(gateway, seed):
    random, backend = Random(seed), gateway.state.backend
    for number in range(3):
        gateway.store.set(b"%d" % number, b"%d" % number)

    async def read(keys, needs_revisions):
        future, gets = asyncio.Future(), [{"op": "get", "key": b"%d" % key} for key in keys]
        arguments = (gets, Lane.READS, 1, future.set_result, backend.new_context())
        backend.submit(*arguments, needs_revisions=needs_revisions)
        return [(got["value"], needs_revisions and got.get("mod_rev")) for got in await future]

    async def compare():
        counts = random.choices([1, 2, 3], k=5)
        reads = [(random.sample(range(4), count), random.random() < 0.3) for count in counts]
        merged = await asyncio.gather(*[read(*each) for each in reads])
        assert merged == [await read(*each) for each in reads]

    for _ in range(5):
        gateway.gateway.run(compare())


def test_deferred_writes_between_the_writes_of_caches_and_jobs(gateway, seed):
    random, backend = Random(seed), gateway.state.backend

    async def write(number, kind):
        increments = [{"op": "incr", "key": b"%d/%d" % (seed, number), "by": number}] * 2
        if kind == "deferred":
            return await backend.execute_with_next_write(lambda: increments, 2 * BOUND_S)
        callers = (Caller(),) if kind == "job" else ()
        return await backend.execute(increments, CommandContext(BOUND_S, callers))

    async def compare():
        kinds = random.choices(["deferred", "deferred", "cache", "job"], k=12)
        kinds.append(random.choice(["cache", "job"]))
        merged = await asyncio.gather(*[write(*each) for each in enumerate(kinds)])
        for number, results in enumerate(merged):
            assert [result["value"] for result in results] == [number, 2 * number]

    gateway.gateway.run(compare())


def test_a_shared_commit_counts_no_producer_as_a_connected_worker(gateway, seed):
    random = Random(seed)

    async def compare():
        merged, separate, scripts, writes = ConnectedWorkers(), ConnectedWorkers(), [], []
        roles = [(random.choice([b"a", b"b", b"c"]), random.random() < 0.3) for _ in range(5)]
        for name, is_producer in roles:
            key = b"redis/15/" + name
            scripts.append((Caller(), [name]))
            writes.append(push(key, b"job") if is_producer else pop(key))
            if (name, True) not in roles:  # Otherwise, the commit does not show who has popped.
                separate.note_operation(scripts[-1][0], writes[-1])
        merged.note_scripts(scripts, writes)
        assert sorted(merged.count()) == sorted(separate.count())

    for _ in range(10):
        gateway.gateway.run(compare())


def test_pops_of_which_some_are_acknowledged_and_some_requeued(gateway, seed):
    random, backend = Random(seed), gateway.state.backend
    were_delivered = {b"%d" % number: random.random() < 0.5 for number in range(8)}
    gateway.wire.ask("RPUSH", "queue", *were_delivered)

    async def send(operation):
        return (await backend.execute([operation], backend.new_context()))[0]

    async def pop_and_resolve():
        pops = UnacknowledgedPops(backend, drops=False)
        taken = [await pops.pop(pop(b"redis/0/queue"), send) for _ in were_delivered]
        for number, result in random.sample(taken, len(taken)):
            pops.resolve(number, were_delivered[result["members"][0]])
        await pops.await_resolved()

    gateway.gateway.run(pop_and_resolve())

    left = gateway.wire.ask("LRANGE", "queue", 0, -1).split()[2::2]
    assert left == [job for job, was_delivered in were_delivered.items() if not was_delivered]


def test_a_requeue_that_overtakes_the_record_of_its_delivery_shares_no_request(gateway, seed):
    """While space is short, the operations of a worker's request are classified as its writes."""
    backend, job = gateway.state.backend, b"job-%d" % seed
    gateway.wire.ask("RPUSH", "queue", job)

    async def send(operation):
        return (await backend.execute([operation], backend.new_context()))[0]

    async def requeue_beside_a_write():
        pops = UnacknowledgedPops(backend, drops=False)
        number, _ = await pops.pop(pop(b"redis/0/queue"), send)
        backend.note_lack_of_space(NoSpace("the disk is full"))
        pops.keep(object(), number)(True)
        await asyncio.sleep(0)  # The record of the delivery now waits for a client's write.
        pops.kept.on_dropped(Arrivals(0, math.inf))
        write = push(b"redis/0/other", b"element")
        results = await backend.execute([write], CommandContext(BOUND_S, (Caller(),)))
        assert results[0]["ok"]
        await pops.await_resolved()

    gateway.gateway.run(requeue_beside_a_write())

    assert gateway.wire.ask("LRANGE", "queue", 0, -1).split()[2::2] == [job]


def test_a_shared_request_waits_as_long_as_any_of_its_commands(gateway, seed):
    random = Random(seed)

    async def compare():
        contexts = [CommandContext(BOUND_S, (Caller(),)) for _ in range(3)]
        shared = CommandContext.shared(contexts)
        for context in random.sample(contexts, 3):
            context.callers[0].leave(awaits_replies=random.random() < 0.2)
            assert shared.waits_through_outage == any(c.waits_through_outage for c in contexts)
            assert shared.is_abandoned == all(c.is_abandoned for c in contexts)

    gateway.gateway.run(compare())
