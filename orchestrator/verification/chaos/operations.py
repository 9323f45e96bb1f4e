"""Draws the operations of the clients of a load, and records them."""

import random
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from raftcache.client import (
    Client,
    Compare,
    Conflict,
    Delete,
    Fence,
    Fenced,
    Get,
    Incr,
    OutcomeUnknown,
    Record,
    RequestError,
    Set,
)
from raftcache.client import Operation as ClientOperation

from ..checker import history
from ..checker.history import Arguments, Part, Result, text
from ..checker.projection import bytes_of
from .recording import HistoryRecorder, RecordingClient, result_of, written_result
from .scenario import MIXED, Load

REGISTER, COUNTER, MIXED_KEY, TALLY, LOCK = "register", "counter", "mixed", "tally", "lock"
LOCKS = 2
TTLS_MS = (300, 1_000, 3_000)


class RandomOperations:
    """Draws the operations of one client by the mix of the load.

    Args:
        name: of the client, in the history.
        client: the client.
        recorder: records the operations.
        chance: draws keys and arguments.
        load: the load.
    """

    def __init__(
        self,
        name: str,
        client: Client[bytes],
        recorder: HistoryRecorder,
        chance: random.Random,
        load: Load,
    ) -> None:
        self._name = name
        self._recorded = RecordingClient(name, client, recorder)
        self._chance = chance
        self._load = load
        self._values = 0
        self._mod_revs: dict[str, int] = {}
        """The last revision of each key that this client saw."""

    def perform(self) -> None:
        """Do the next operation."""
        op = self._chance.choices(list(self._load.mix), list(self._load.mix.values()))[0]
        with suppress(RequestError):  # it is recorded
            self._perform(op, self._chance.randrange(self._load.keys))

    def finish(self) -> None:
        """Record that the client is about to close."""

    def _perform(self, op: str, slot: int) -> None:
        register = f"{REGISTER}/{slot}"
        if op == "get":
            self._get(slot)
        elif op == "incr":
            self._recorded.incr(f"{COUNTER}/{slot}")
        elif op == "delete":
            self._recorded.delete(register)
            self._mod_revs[register] = 0
        else:
            expected = self._mod_revs.get(register, 0) if op == "cas" else None
            try:
                mod_rev = self._recorded.set(register, self._value(), if_mod_rev=expected)
            except Conflict as conflict:
                mod_rev = conflict.mod_rev
            self._mod_revs[register] = mod_rev

    def _get(self, slot: int) -> None:
        """Read a register or a counter, in proportion to their writes."""
        mix = self._load.mix
        counts = mix.get("incr", 0)
        changes = sum(mix.get(op, 0) for op in ("set", "cas", "delete"))
        is_counter = self._chance.random() * (counts + changes) < counts
        key = f"{COUNTER if is_counter else REGISTER}/{slot}"
        record = self._recorded.get_record(key)
        self._mod_revs[key] = 0 if record is None else record.mod_rev

    def _value(self) -> bytes:
        """Return a new value of random length."""
        self._values += 1
        size = self._chance.randint(self._load.value_bytes_min, self._load.value_bytes_max)
        return f"{self._name}.{self._values}".encode().ljust(size, b"_")


class SessionOperations(RandomOperations):
    """Also draws operations with TTLs, sessions, ranges, transactions and fences.

    They use keys of their own, so that lost writes to the other keys can be counted exactly. The
    client has a session and repeats unanswered writes under their number: each write is one
    operation, from its first send to its answer.
    """

    def __init__(
        self,
        name: str,
        client: Client[bytes],
        recorder: HistoryRecorder,
        chance: random.Random,
        load: Load,
    ) -> None:
        super().__init__(name, client, recorder, chance, load)
        self._client = client
        self._recorder = recorder
        self._keys = load.keys
        self._session = 0
        self._since_ns = time.monotonic_ns()
        """The earliest time at which the next new session may have been opened."""
        self._locks: dict[str, int] = {}
        """The create_rev of each lock that this client uses as a fence; it may be outdated."""

    def _perform(self, op: str, slot: int) -> None:
        mix = self._load.mix
        mixed = sum(mix.get(other, 0) for other in MIXED)
        writes = sum(mix.values()) - mix.get("get", 0)
        if op == "get" and self._chance.random() * writes < mixed:
            # Reads of these keys are in proportion to their writes.
            key, lock = f"{MIXED_KEY}/{slot}", f"{LOCK}/{slot % LOCKS}"
            self._recorded.get_record(self._chance.choice((key, key, f"{TALLY}/{slot}", lock)))
        elif op in MIXED:
            self._perform_mixed(op, self._value())
        else:
            super()._perform(op, slot)

    def _perform_mixed(self, op: str, value: bytes) -> None:
        key = f"{MIXED_KEY}/{self._chance.randrange(self._keys)}"
        if op in {"ttl", "sliding"}:
            self._set(key, value, ttl_ms=self._chance.choice(TTLS_MS), sliding=op == "sliding")
        elif op == "bind":
            self._bind(key, value)
        elif op == "expire":
            self._expire(key)
        elif op == "delete_range":
            self._delete_range(f"{MIXED_KEY}/{self._chance.randrange(min(10, self._keys))}")
        elif op == "txn":
            self._txn(key, value)
        else:
            self._fence(key, value)

    def finish(self) -> None:
        """Record that the client is about to close its session."""
        number = self._current_session()
        if number:

            def close() -> Result:
                raise OutcomeUnknown("the client closes without waiting for the answer")

            self._do("session_close", "", Arguments(session=number), close)

    def _set(self, key: str, value: bytes, *, ttl_ms: int, sliding: bool) -> None:
        def call() -> Result:
            written = self._client.write(key, value, ttl=ttl_ms / 1_000, sliding=sliding)
            return written_result(written)

        self._do("set", key, Arguments(value=text(value), ttl_ms=ttl_ms, sliding=sliding), call)

    def _bind(self, key: str, value: bytes, if_mod_rev: int | None = None) -> None:
        """Write a key that is deleted with the session."""
        number = self._current_session()
        if not number:
            return
        args = Arguments(value=text(value), session=number, if_mod_rev=if_mod_rev)

        def call() -> Result:
            written = self._client.write(key, value, bind=True, if_mod_rev=if_mod_rev)
            if key.startswith(LOCK):
                self._locks[key] = written.mod_rev
            return written_result(written)

        self._do("set", key, args, call)

    def _current_session(self) -> int:
        """Return the session of the next write, and record a new one; 0: there is none."""
        try:
            session = self._client.session()
        except RequestError:
            return 0
        if session.id != self._session:
            self._session = session.id
            opened = Result(session=session.id)
            args = Arguments(ttl_ms=int(session.ttl_ms))
            # Any write may have opened it.
            self._do("session_open", "", args, lambda: opened, call_ns=self._since_ns)
        self._since_ns = time.monotonic_ns()
        return session.id

    def _expire(self, key: str) -> None:
        ttl_ms = self._chance.choice((None, *TTLS_MS))
        ttl = None if ttl_ms is None else ttl_ms / 1_000
        args = Arguments(ttl_ms=ttl_ms)
        self._do("expire", key, args, lambda: Result(found=self._client.expire(key, ttl)))

    def _delete_range(self, prefix: str) -> None:
        args = Arguments(prefix=prefix)
        self._do("delete_range", "", args, lambda: Result(count=self._client.delete_range(prefix)))

    def _txn(self, key: str, value: bytes) -> None:
        """Write one key and increment, read or delete others, on a condition."""
        chance = self._chance
        other = f"{MIXED_KEY}/{chance.randrange(self._keys)}"
        tally = f"{TALLY}/{chance.randrange(self._keys)}"
        exists = chance.random() < 0.5
        compare = (history.Compare(key=key, field="exists", to=exists),)[: chance.randrange(2)]
        then = (
            Part(op="set", key=key, args=Arguments(value=text(value))),
            Part(op="incr", key=tally),
            Part(op="get", key=other),
            *(Part(op="delete", key=other),) * chance.randrange(2),
        )
        otherwise = (Part(op="get", key=key), Part(op="get", key=other))

        def call() -> Result:
            result = self._client.txn(
                [Compare(bytes_of(one.key), one.field, one.cmp, one.to) for one in compare],
                [_client_operation(part) for part in then],
                [_client_operation(part) for part in otherwise],
            )
            done = then if result.succeeded else otherwise
            results = [_result(part, one) for part, one in zip(done, result.results, strict=True)]
            return Result(succeeded=result.succeeded, results=tuple(results))

        self._do("txn", "", Arguments(compare=compare, then=then, otherwise=otherwise), call)

    def _fence(self, key: str, value: bytes) -> None:
        """Take a lock, release it, or write with it as a fence, also if another client holds it."""
        chance = self._chance
        lock = f"{LOCK}/{chance.randrange(LOCKS)}"
        create_rev = self._locks.get(lock)
        if create_rev is None and chance.random() < 0.5:
            self._read_lock(lock)
        elif create_rev is None:
            self._bind(lock, value, if_mod_rev=0)
        elif chance.random() < 0.1:
            del self._locks[lock]
            self._do("delete", lock, Arguments(), lambda: Result(deleted=self._client.delete(lock)))
        else:
            args = Arguments(value=text(value), fence=history.Fence(lock, create_rev))

            def call() -> Result:
                fence = Fence(lock.encode(), create_rev)
                try:
                    written = self._client.write(key, value, fence=fence)
                except Fenced:
                    del self._locks[lock]
                    raise
                return written_result(written)

            self._do("set", key, args, call)

    def _read_lock(self, lock: str) -> None:
        """Read a lock, and use it as a fence from now on, as if this client held it."""

        def call() -> Result:
            record = self._client.get_record(lock)
            if record is not None:
                self._locks[lock] = record.create_rev
            return result_of(record)

        self._do("get", lock, Arguments(), call)

    def _do(
        self,
        op: str,
        key: str,
        args: Arguments,
        call: Callable[[], Result],
        *,
        call_ns: int | None = None,
    ) -> None:
        with suppress(RequestError):  # it is recorded
            self._recorder.record(
                self._name, op, key, args, call, lambda result: result, call_ns=call_ns
            )


def _client_operation(part: Part) -> ClientOperation:
    key = bytes_of(part.key)
    if part.op == "set":
        assert part.args.value is not None, "a set has a value"
        return Set(key, bytes_of(part.args.value))
    if part.op == "incr":
        return Incr(key)
    return Get(key) if part.op == "get" else Delete(key)


def _result(part: Part, result: Record[Any] | int | bool | None) -> Result:  # noqa: FBT001 - an answer
    if part.op == "get":
        if not isinstance(result, Record):
            return Result(found=False)
        return Result(found=True, value=text(result.value), mod_rev=result.mod_rev)
    assert isinstance(result, int), "a change tells a number, or whether there was a key"
    if part.op == "incr":
        return Result(value=str(result))
    return Result(mod_rev=result) if part.op == "set" else Result(deleted=bool(result))
