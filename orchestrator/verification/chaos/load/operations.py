"""Does random operations with a client, by the mix of a load, and records them.

Operations with TTLs, sessions, ranges, transactions and fences use keys of their own, so that lost
writes to registers and counters can be counted exactly. With these, the client has a session and
repeats unanswered writes under their number: each write is one operation, from its first send to
its answer.
"""

import itertools
import random
import time
from collections.abc import Iterator
from contextlib import suppress
from functools import cache, partial

from raftcache.client import (
    Client,
    Compare,
    Conflict,
    Delete,
    Fence,
    Get,
    Incr,
    OutcomeUnknown,
    Record,
    RequestError,
    Set,
)
from raftcache.client import Operation as ClientOperation

from ...checker.history import Arguments, Part, Result, text
from ...checker.model import bytes_of
from ...generator import Fields, RequestGenerator, arguments_of
from ..scenario import EDITS, MIXED, Load
from .edits import draw_edit, send_edit
from .recording import HistoryRecorder, result_of, written_result

LOCKS = 2
TTLS_MS = (300, 1_000, 3_000)


class RandomOperations:
    """The operations of one client.

    Args:
        number: the client's number, for its name in the history.
        client: the client.
        recorder: records the operations.
        chance: draws keys and arguments.
        load: the load.
    """

    def __init__(
        self,
        number: int,
        client: Client[bytes],
        recorder: HistoryRecorder,
        chance: random.Random,
        load: Load,
    ) -> None:
        self._client = client
        self._record = partial(recorder.record, f"c{number}")
        self._chance = chance
        self._load = load
        self._generator = RequestGenerator(
            chance,
            mixed=_mixed_keys(load.prefix, load.keys),
            tally=f"{load.prefix}tally/{number % load.keys}",
            lock=f"{load.prefix}lock/{number % LOCKS}",
            ttls_ms=TTLS_MS,
        )
        self._new_value = unique_values(f"c{number}", chance, load).__next__
        self._marks: dict[str, int] = {}
        self._session = 0
        self._since_ns = time.monotonic_ns()
        """The earliest time at which the next new session may have been opened."""

    def perform(self) -> None:
        """Do the next operation."""
        kind, key = self._draw_kind_and_key()
        if kind in EDITS:
            self._edit(kind, key)
            return
        op, request = self._generator.draw(kind, key, self._new_value)
        if request.get("bind") and not self._has_session():
            return
        key = request.get("key", "")
        args = arguments_of(request, session=self._session)
        reply: Fields
        try:
            result = self._record(op, key, args, lambda: _call(self._client, op, key, args))
        except Conflict as conflict:
            reply = {"ok": False, "mod_rev": conflict.mod_rev}
        except RequestError as error:
            reply = {"ok": False, "error": error.code}
        else:
            reply = {
                "ok": True,
                "mod_rev": result.mod_rev or 0,
                "create_rev": result.create_rev or 0,
            }
        self._generator.learn(op, request, reply)

    def finish(self) -> None:
        """Record that the client is about to close its session, if it has one."""

        def close() -> Result:
            raise OutcomeUnknown("the client closes without waiting for the answer")

        if self._load.mixed and self._has_session():
            with suppress(OutcomeUnknown):
                self._record("session_close", "", Arguments(session=self._session), close)

    def _edit(self, op: str, key: str) -> None:
        other = draw_key(self._chance, self._load, op)
        request = draw_edit(self._chance, op, key, other, self._marks)
        key = request.get("key", "")
        args = arguments_of(request)
        with suppress(RequestError):
            result = self._record(op, key, args, lambda: send_edit(self._client, op, request))
            if result.mark is not None:
                self._marks = {key: result.mark}

    def _draw_kind_and_key(self) -> tuple[str, str]:
        chance = self._chance
        load = self._load
        generator = self._generator
        kind, write = draw_kind(chance, load)
        if kind == "get":
            key = draw_key(chance, load, write)
            if write in MIXED:
                key = chance.choice((key, key, generator.tally, generator.lock))
            return kind, key
        if kind == "delete_range":
            return kind, chance.choice(generator.mixed[:10])
        if kind != "fence":
            return kind, draw_key(chance, load, kind)
        if not generator.lock_rev:
            return chance.choice(("get", "lock")), generator.lock
        if chance.random() < 0.2:
            return "lock", generator.lock
        return "fenced", draw_key(chance, load, kind)

    def _has_session(self) -> bool:
        """Find out the session of the next write, and record it if it is a new one."""
        try:
            session = self._client.session()
        except RequestError:
            return False
        if session.id != self._session:
            self._session = session.id
            opened = Result(session=session.id)
            args = Arguments(ttl_ms=int(session.ttl_ms))
            # Any write may have opened it.
            self._record("session_open", "", args, lambda: opened, call_ns=self._since_ns)
        self._since_ns = time.monotonic_ns()
        return True


def draw_kind(chance: random.Random, load: Load) -> tuple[str, str]:
    """Draw a kind of operation, and the kind of write whose keys it uses."""
    kind = chance.choices(list(load.mix), list(load.mix.values()))[0]
    if kind != "get":
        return kind, kind
    # Keys are read in proportion to their writes.
    writes = {write: share for write, share in load.mix.items() if write != "get"}
    return kind, chance.choices(list(writes), list(writes.values()))[0]


def draw_key(chance: random.Random, load: Load, write: str) -> str:
    """Draw a key for a kind of write."""
    return f"{load.prefix}{key_group(write)}/{chance.randrange(load.keys)}"


def key_group(write: str) -> str:
    """Return the name of the keys that a kind of write uses."""
    if write in EDITS:
        return "edited"
    return "mixed" if write in MIXED else "counter" if write == "incr" else "register"


def unique_values(client: str, chance: random.Random, load: Load) -> Iterator[str]:
    """Yield values of random length that no other write has."""
    for number in itertools.count(1):
        size = chance.randint(load.value_bytes_min, load.value_bytes_max)
        yield f"{client}.{number}".ljust(size, "_")


@cache
def _mixed_keys(prefix: str, count: int) -> tuple[str, ...]:
    return tuple(f"{prefix}mixed/{slot}" for slot in range(count))


def _call(client: Client[bytes], op: str, key: str, args: Arguments) -> Result:
    """Do an operation of a history with the client's public methods."""
    ttl = None if args.ttl_ms is None else args.ttl_ms / 1_000
    match op:
        case "get":
            return result_of(client.get_record(key))
        case "incr":
            return Result(value=str(client.incr(key)))
        case "delete":
            return Result(deleted=client.delete(key))
        case "expire":
            return Result(found=client.expire(key, ttl))
        case "delete_range":
            assert args.prefix is not None, "ranges are drawn as prefixes"
            return Result(count=client.delete_range(bytes_of(args.prefix)))
        case "txn":
            return _txn(client, args)
        case _:
            return _set(client, key, args, ttl)


def _set(client: Client[bytes], key: str, args: Arguments, ttl: float | None) -> Result:
    assert args.value is not None, "a set has a value"
    fence = args.fence
    written = client.write(
        key,
        bytes_of(args.value),
        ttl=ttl,
        sliding=args.sliding,
        bind=args.session is not None,
        if_mod_rev=args.if_mod_rev,
        fence=None if fence is None else Fence(bytes_of(fence.key), fence.create_rev),
    )
    return written_result(written)


def _txn(client: Client[bytes], args: Arguments) -> Result:
    result = client.txn(
        # Only groups compare marks and deadlines.
        [
            Compare(bytes_of(condition.key), condition.field, condition.cmp, condition.to)  # type: ignore[arg-type]
            for condition in args.compare
        ],
        [_client_operation(part) for part in args.then],
        [_client_operation(part) for part in args.otherwise],
    )
    done = args.then if result.succeeded else args.otherwise
    results = [
        _result(part, part_result) for part, part_result in zip(done, result.results, strict=True)
    ]
    return Result(succeeded=result.succeeded, results=tuple(results))


def _client_operation(part: Part) -> ClientOperation:
    key = bytes_of(part.key)
    if part.op == "set":
        assert part.args.value is not None, "a set has a value"
        return Set(key, bytes_of(part.args.value))
    if part.op == "incr":
        return Incr(key)
    return Get(key) if part.op == "get" else Delete(key)


def _result(part: Part, result: object) -> Result:
    if part.op == "get":
        if not isinstance(result, Record):
            return Result(found=False)
        return Result(found=True, value=text(result.value), mod_rev=result.mod_rev)
    assert isinstance(result, int), "a change tells a number, or whether there was a key"
    if part.op == "incr":
        return Result(value=str(result))
    return Result(mod_rev=result) if part.op == "set" else Result(deleted=bool(result))
