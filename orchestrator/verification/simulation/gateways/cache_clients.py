"""Clients that use a cache database through a gateway. The checker reads their history.

An error other than ``UNCERTAIN`` is recorded as definite, so the checker verifies that its command
has had no effect.
"""

import asyncio
from collections.abc import Callable
from random import Random
from typing import Any, Final, NamedTuple

from raftcache.gateway.redis.limits import SMALL_INPUT_BYTES

from ...checker.history import Arguments, Operation, Part, Result
from ..profile import Profile
from ..workload.history import RunHistory
from .client_socket import ErrorReply, Exchange, Words, outcome_of
from .redis_client import RedisClient

PREFIX: Final = "redis/0/"
REGISTERS: Final = ("a", "b", "c")
COUNTERS: Final = ("m", "n")
PIPELINE_MAX: Final = 5
IMPATIENT_SECONDS: Final = (0.002, 0.1, 0.6)
_ABORTED: Final = ErrorReply("a watched key has changed")


class _Command(NamedTuple):
    """A command, and how it appears in the history."""

    words: Words
    part: Part
    result: Callable[[Any], Result]


def _get(key: str) -> _Command:
    part = Part(op="get", key=PREFIX + key)
    return _Command(("GET", key), part, lambda value: Result(found=value is not None, value=value))


def _value_sizes(profile: Profile) -> tuple[int, ...]:
    """Return sizes on both sides of the gateway's limits for input, if memory has room for them."""
    if profile.value_bytes:
        return (0,)
    if unit := profile.small_input_bytes:
        return (0, 0, unit, 4 * unit)
    return (0,) if profile.is_full else (0, 0, 0, SMALL_INPUT_BYTES)


class CacheClient:
    """Sends single commands, pipelines and transactions."""

    def __init__(self, name: str, client: RedisClient, history: RunHistory, random: Random) -> None:
        self._name = name
        self._client = client
        self._history = history
        self._random = random
        self._cluster = client.gateway.cluster
        self._values = 0
        self._value_sizes = _value_sizes(self._cluster.profile)

    async def step(self) -> None:
        """Do something random, and then pause."""
        random = self._random
        count = random.choice((1, 1, random.randint(2, PIPELINE_MAX)))
        commands = [self._draw() for _ in range(count)]
        kind = random.choice(("pipeline", "pipeline", "transaction", "watch", "overwrite", "copy"))
        if kind == "pipeline":
            await self._pipeline(commands)
        elif kind == "transaction":
            await self._transaction(commands)
        elif kind == "overwrite":
            await self._give_up_and_overwrite(random.choice(REGISTERS))
        elif kind == "copy":
            await self._copy_and_delete()
        else:
            await self._compare_and_set(random.choice(REGISTERS))
        await self._think()

    async def read_all(self) -> None:
        """Read every key, so that the history shows the effects of all writes."""
        for _ in range(PIPELINE_MAX):
            if (await self._pipeline(list(map(_get, REGISTERS + COUNTERS)))).outcome == "ok":
                return
        raise AssertionError("a gateway answers reads after the faults")

    async def _think(self) -> None:
        await asyncio.sleep(self._random.randint(*self._cluster.profile.think_us) / 1e6)

    def _draw(self) -> _Command:
        register, counter = self._random.choice(REGISTERS), self._random.choice(COUNTERS)
        incr = Part(op="incr", key=PREFIX + counter)
        delete = Part(op="delete", key=PREFIX + register)
        commands = (
            _get(register),
            _get(counter),
            self._set(register),
            _Command(("INCR", counter), incr, lambda total: Result(value=str(total))),
            _Command(("DEL", register), delete, lambda count: Result(deleted=bool(count))),
        )
        return self._random.choices(commands, weights=(3, 1, 3, 4, 1))[0]

    def _set(self, key: str, **condition: Any) -> _Command:
        self._values += 1
        value = f"{self._name}-{self._values}".ljust(self._random.choice(self._value_sizes), ".")
        part = Part(op="set", key=PREFIX + key, args=Arguments(value=value, **condition))
        return _Command(("SET", key, value), part, lambda _: Result())

    async def _pipeline(self, commands: list[_Command]) -> Exchange:
        exchange = await self._client.send("other", *(command.words for command in commands))
        for position, command in enumerate(commands):
            reply = exchange.replies[position] if exchange.is_received else None
            self._record(exchange, command, reply)
        return exchange

    async def _transaction(self, commands: list[_Command]) -> None:
        """Send ``MULTI`` and ``EXEC``. Sometimes a command is invalid, which must discard all."""

        def result(replies: list[Any]) -> Result:
            pairs = zip(commands, replies, strict=True)
            return Result(succeeded=True, results=tuple(one.result(reply) for one, reply in pairs))

        invalid = [("GET",)] if self._random.random() < 0.1 else []
        queued = (*(command.words for command in commands), *invalid)
        exchange = await self._client.send("other", ("MULTI",), *queued, ("EXEC",))
        assert not invalid or exchange.outcome != "ok", "a refused command discards its transaction"
        parts = tuple(command.part for command in commands)
        self._add(exchange, exchange.reply, result, op="txn", args=Arguments(then=parts))

    async def _compare_and_set(self, key: str) -> None:
        """Replace a value under ``WATCH``. Watching it again must not hide a change or an error."""
        client, get = self._client, _get(key)
        read = await client.send("other", ("UNWATCH",), ("WATCH", key), get.words)
        self._record(read, get, read.reply)
        if read.outcome != "ok" or read.reply is None:
            await client.send_on(read.socket, "other", ("UNWATCH",))
            return
        await self._think()
        again = [("WATCH", key)] * self._random.randint(0, 1)
        write = self._set(key, if_value=read.reply)
        commands = (*again, ("MULTI",), write.words, ("EXEC",))
        exchange = await client.send_on(read.socket, "other", *commands)
        self._record(exchange, write, exchange.reply or _ABORTED)

    async def _give_up_and_overwrite(self, key: str) -> None:
        """Write a key twice. If the first reply is late, the second write has a new connection."""
        client, usual_seconds = self._client, self._client.timeout_seconds
        client.timeout_seconds = self._random.choice(IMPATIENT_SECONDS)
        await self._pipeline([self._set(key)])
        client.timeout_seconds = usual_seconds
        await self._pipeline([self._set(key)])

    async def _copy_and_delete(self) -> None:
        """Move a new key, which is not in the history. The read makes ``DEL`` a later request."""
        self._values += 1
        source, target = (f"{role}-{self._name}-{self._values}" for role in ("source", "target"))
        if (await self._client.send("other", ("INCR", source))).outcome == "ok":
            await self._think()
            commands = ("COPY", source, target), ("DBSIZE",), ("DEL", source)
            await self._client.send("other", *commands)

    def _record(self, exchange: Exchange, command: _Command, reply: Any) -> None:
        part = command.part
        self._add(exchange, reply, command.result, op=part.op, key=part.key, args=part.args)

    def _add(
        self, exchange: Exchange, reply: Any, result: Callable[[Any], Result], **fields: Any
    ) -> None:
        if exchange not in exchange.socket.exchanges:
            return  # It was not sent.
        outcome = outcome_of(reply) if exchange.is_received else "unknown"
        operation = Operation(
            client=self._name,
            outcome=outcome,
            call_ns=exchange.sent_us * 1_000,
            return_ns=None if outcome == "unknown" else self._cluster.scheduler.now_us * 1_000,
            result=result(reply) if outcome == "ok" else Result(),
            **fields,
        )
        self._history.add(operation)
