"""Producers, and models of the ways in which workers take jobs.

- ``pop``: the worker only pops, as Sidekiq does.
- ``record``: it pops, and records the job on another connection before it runs it, as Celery does.
- ``lookup``: it pops, and reads on the same connection before it runs the job, as Huey may.
- ``move``: it moves the job to a list of started jobs, as RQ does.
- ``group``: it reads a stream in a consumer group, and claims the entries that others have left.

In a job database, each model has a queue of that name. The other keys have the names that the
libraries use, because the gateway recognizes workers by them. In a cache database, the queues have
such names too.
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import Final

from ...checker.consumer_group import Acknowledgement, DeliveryKind, EntryDelivery, GroupHistory
from ...checker.redis_jobs import Sent
from ..profile import Profile
from .client_socket import NEVER, Exchange, Purpose, Words
from .redis_client import RedisClient

RECORDS: Final = "unacked"
STARTED: Final = "rq:queue:move:intermediate"
LIBRARY_QUEUES: Final = {
    "pop": "huey.redis.pop",
    "record": "celery",
    "lookup": "huey.redis.lookup",
    "move": "rq:queue:move",
}
"""The queue of each model in a cache database."""
CELERY_FIELD: Final = ' "delivery_tag": "'
"""Celery's queues can have any name, so only the payload shows that an element is a task."""
GROUP: Final = "workers"
BLOCK_SECONDS: Final = 1
CLAIM_AFTER_MS: Final = 3_000
PAYLOAD_BYTES: Final = 200
"""The least size of a job. A record is larger than its job by as much."""
STALL_SECONDS: Final = (0, 0, 0, 0, 0.001, 0.001, 0.05, 0.05, 0.5, 1.95, 2.5)
"""How long a worker may take from a pop to its record. The gateway waits for 2 s."""
RUN_SECONDS: Final = (0, 0, 0, 0.1, 0.1, 0.5, 2.5)
FAILURE_SECONDS: Final = 0.1
"""How long a worker pauses after an error."""


@dataclass(slots=True, eq=False)
class Job:
    """A job, and what its producer and its workers have done."""

    name: str
    queue: str
    enqueues: list[Exchange] = field(default_factory=list)
    runs: list[Exchange] = field(default_factory=list)
    """The pops after which a worker has run it."""
    records: dict[Exchange, Exchange] = field(default_factory=dict)
    """The attempts to record it or to look it up, by the pop that they follow."""


@dataclass(slots=True)
class JobLog:
    """What all producers and workers have done."""

    jobs: dict[str, Job] = field(default_factory=dict)
    group: GroupHistory = field(default_factory=GroupHistory)
    is_draining: bool = False
    """Whether the faults have ended. Workers then take no time, so that a run ends sooner."""


def name_in(payload: str) -> str:
    """Return the name of the job with this payload."""
    return payload.rstrip(".").removesuffix(CELERY_FIELD)


def key_of(queue: str, profile: Profile) -> str:
    """Return the name of a model's queue in the database of the jobs."""
    return queue if profile.database_of_jobs else LIBRARY_QUEUES.get(queue, queue)


async def produce(client: RedisClient, queue: str, log: JobLog, random: Random) -> None:
    """Enqueue a job, and then pause. If the outcome is unknown, perhaps try once more."""
    job = Job(f"{queue}-{len(log.jobs)}", queue)
    log.jobs[job.name] = job
    profile = client.gateway.cluster.profile
    key = key_of(queue, profile)
    payload = job.name + CELERY_FIELD * (key == "celery")
    payload = payload.ljust(PAYLOAD_BYTES + profile.value_bytes, ".")
    if queue == "group":
        log.group.sent[job.name] = sent = Sent(is_element=True, is_message=False, sent_s=0)
        job.enqueues.append(await client.send("enqueue", ("XADD", queue, "*", "job", payload)))
        if (outcome := job.enqueues[0].outcome) != "unknown":
            sent.outcome = "accepted" if outcome == "ok" else "refused"
    else:
        for _ in range(random.randint(1, 2)):
            job.enqueues.append(await client.send("enqueue", ("LPUSH", key, payload)))
            if job.enqueues[-1].outcome != "unknown":
                break
    await asyncio.sleep(random.randint(*profile.think_us) / 1e6)


class Worker:
    """A worker with two connections to one gateway: one for pops, and one for its writes."""

    def __init__(
        self, name: str, connect: Callable[[], RedisClient], log: JobLog, random: Random
    ) -> None:
        self._name = name
        self._pops, self._writes = connect(), connect()
        self._gateway = self._pops.gateway
        self._key_of = partial(key_of, profile=self._gateway.cluster.profile)
        self._log = log
        self._random = random

    async def only_pop(self) -> None:
        """Pop a job and run it."""
        if pop := await self._take("pop", ("BRPOP", self._key_of("pop"), BLOCK_SECONDS)):
            await self._run(self._log.jobs[name_in(pop.reply[1])], pop)

    async def pop_and_record(self) -> None:
        """Pop a job, and run it if it can be recorded. Otherwise forget it, and connect anew."""
        if not (pop := await self._pop_and_stall("record")):
            return
        job = self._log.jobs[name_in(pop.reply[1])]
        index = ("ZADD", "unacked_index", 1, job.name)
        message = ("HSET", RECORDS, job.name, pop.reply[1] + "." * PAYLOAD_BYTES)
        job.records[pop] = record = await self._atomically("record", index, message)
        if record.outcome != "ok":
            self._pops.close()
            return
        await self._run(job, pop)
        removals = ("ZREM", "unacked_index", job.name), ("HDEL", RECORDS, job.name)
        await self._atomically("write", *removals)

    async def pop_and_look_up(self) -> None:
        """Pop a job, and run it if a read shows that it is not revoked. Otherwise forget it."""
        if not (pop := await self._pop_and_stall("lookup")):
            return
        job = self._log.jobs[name_in(pop.reply[1])]
        job.records[pop] = await self._pops.send_on(
            pop.socket, "lookup", ("HGET", "revoked", job.name)
        )
        if job.records[pop].outcome == "ok":
            await self._run(job, pop)
        else:
            self._pops.close()

    async def move(self) -> None:
        """Move a job to the started jobs, run it, and remove it there."""
        command = ("BLMOVE", self._key_of("move"), STARTED, "RIGHT", "LEFT", BLOCK_SECONDS)
        if pop := await self._take("move", command):
            await self._run(self._log.jobs[name_in(pop.reply)], pop)
            await self._writes.send("write", ("LREM", STARTED, 1, pop.reply))

    async def consume(self) -> None:
        """Read or claim an entry, run its job, and acknowledge it."""
        kind: DeliveryKind = "claimed" if self._random.random() < 0.3 else "new"
        claim = ("XAUTOCLAIM", "group", GROUP, self._name, CLAIM_AFTER_MS, 0, "COUNT", 1)
        options = ("COUNT", 1, "BLOCK", BLOCK_SECONDS * 1_000, "STREAMS", "group", ">")
        read = ("XREADGROUP", "GROUP", GROUP, self._name, *options)
        if not (pop := await self._take("read", read if kind == "new" else claim)):
            return
        history = self._log.group
        for entry_id, (_, payload) in pop.reply[0][1] if kind == "new" else pop.reply[1]:
            name = name_in(payload)
            history.deliveries.append(EntryDelivery(entry_id, name, kind, self._name, pop.sent_us))
            await self._run(self._log.jobs[name], pop)
            removals = ("XACK", "group", GROUP, entry_id), ("XDEL", "group", entry_id)
            ack = await self._atomically("write", *removals)
            if ack.outcome != "failed":
                answer = (ack.answered_us, ack.reply[0]) if ack.outcome == "ok" else (NEVER, None)
                history.acknowledgements.append(Acknowledgement(entry_id, ack.sent_us, *answer))

    async def _pop_and_stall(self, queue: str) -> Exchange | None:
        if pop := await self._take("pop", ("BRPOP", self._key_of(queue), BLOCK_SECONDS)):
            self._gateway.on_moment("pop.before_record", self._gateway)
            await self._spend(STALL_SECONDS)
            self._gateway.on_moment("record.before_send", self._gateway)
        return pop

    async def _take(self, purpose: Purpose, command: Words) -> Exchange | None:
        """Send a command that takes a job; return None if it has failed or timed out."""
        pop = await self._pops.send(purpose, command)
        if str(pop.reply).startswith("NOGROUP"):
            await self._writes.send("write", ("XGROUP", "CREATE", "group", GROUP, 0, "MKSTREAM"))
        if pop.outcome != "ok":
            await asyncio.sleep(FAILURE_SECONDS)
        return pop if pop.outcome == "ok" and pop.reply is not None else None

    async def _atomically(self, purpose: Purpose, *commands: Words) -> Exchange:
        return await self._writes.send(purpose, ("MULTI",), *commands, ("EXEC",))

    async def _run(self, job: Job, pop: Exchange) -> None:
        job.runs.append(pop)
        await self._spend(RUN_SECONDS)

    async def _spend(self, seconds: tuple[float, ...]) -> None:
        await asyncio.sleep(0 if self._log.is_draining else self._random.choice(seconds))


MODELS: Final[dict[str, Callable[[Worker], Awaitable[None]]]] = {
    "pop": Worker.only_pop,
    "record": Worker.pop_and_record,
    "lookup": Worker.pop_and_look_up,
    "move": Worker.move,
    "group": Worker.consume,
}
"""One step of each kind of worker, by the name that profiles use."""
