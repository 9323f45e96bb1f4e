"""Flushes databases that have more keys than one request can delete.

A flush takes effect at the revision of its first request. The keys that were last written up to
that revision are *stale*. They are deleted in parts, each on condition that it is unchanged, so a
later write stays, whoever has sent it. This goes on when the client has left, and after an outage.

All requests of the gateway pass through here, so that none of them sees a stale key:

- The first request of a flush waits for earlier requests, and later ones for its databases wait
  for that request. So each is clearly before or after the flush.
- The stale keys that a request names are deleted before it is sent.
- Listings leave stale keys out. That takes several requests, so a transaction that lists keys
  waits until all of them are deleted.
"""

import asyncio
import contextlib
import math
import time
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Iterator
from dataclasses import dataclass, field
from itertools import chain, groupby
from typing import Any, Final, TypeAlias

from ...client.raw import Fields, Kind
from ...errors import RequestError, TooLarge, Unreachable
from ...limits import BATCH_OPS_MAX, RANGE_LIMIT_DEFAULT, RANGE_LIMIT_MAX

RETRY_SECONDS: Final = 0.5

Send: TypeAlias = Callable[[str, Fields, Kind, float], Awaitable[Fields]]
"""Gets the name, the fields, the kind and the time limit of a request."""

_KEYS: Final = ("key", "target")
_RANGES: Final = ("prefix", "start")


@dataclass(slots=True)
class _Flush:
    rev: int
    outcome: "asyncio.Future[RequestError | None]" = field(default_factory=asyncio.Future)
    """None when no stale key is left, or the next error. After an error it is replaced."""


class Flushes:
    """The flushes of one gateway. ``start`` runs a coroutine, and ``seconds`` limits a request."""

    def __init__(
        self, send: Send, start: Callable[[Coroutine[Any, Any, None]], object], seconds: float
    ) -> None:
        self._send = send
        self._start = start
        self._seconds = seconds
        self._requests: set[asyncio.Future[None]] = set()
        """The end of each request that is under way."""
        self._beginning: dict[asyncio.Future[None], tuple[bytes, ...]] = {}
        """Those that begin a flush, with its prefixes."""
        self._running: dict[bytes, _Flush] = {}
        """The newest flush of each prefix that may still have stale keys."""

    async def flush(self, operations: list[Fields]) -> RequestError | None:
        """Execute deletions of prefixes. Return the error that has interrupted them, if any.

        Raises:
            RequestError: The first request has failed.
        """
        prefixes = tuple(operation["prefix"] for operation in operations)
        operations = [*operations, {"op": "range", "prefix": prefixes[0], "count_only": True}]
        earlier = [*self._requests]
        with self._under_way() as end:
            self._beginning[end] = prefixes
            seconds = self._seconds - await _wait_for(earlier)
            try:
                reply = await self._send("group", {"do": operations}, Kind.MUTATION, seconds)
            except RequestError as error:
                if error.applied == "yes":  # The lost result may have been "too many keys".
                    error.applied = "unknown"
                raise
        *deletions, count = reply["results"]
        large = [
            prefix
            for prefix, deletion in zip(prefixes, deletions, strict=True)
            if not deletion["ok"]
        ]
        for prefix in large:
            if prefix not in self._running:
                self._start(self._delete_all(prefix))
            self._running.setdefault(prefix, _Flush(0)).rev = count["at_rev"]
        return await self._outcome(large)

    async def wait_until_done(self) -> None:
        """Wait until no stale key is left."""
        while self._running:
            await self._outcome([*self._running][:1])

    @property
    def prefixes(self) -> tuple[bytes, ...]:
        """The prefixes of the databases that are being flushed."""
        return (*self._running, *chain.from_iterable(self._beginning.values()))

    def affects(self, request: Fields) -> bool:
        """Return whether a request is for a database that is being flushed."""
        prefixes = self.prefixes
        keys = keys_of([request], _KEYS + _RANGES)
        return bool(prefixes) and any(key.startswith(prefixes) for key in keys)

    async def request(self, op: str, fields: Fields, kind: Kind, seconds: float) -> Fields:
        """Send a request so that it sees no stale key, and return its reply.

        Raises:
            RequestError: It has failed.
        """
        with self._under_way():
            if not self.affects(fields):
                return await self._send(op, fields, kind, seconds)
            seconds -= await _wait_for([*self._beginning])
            listed = [*self._keys_by_database(fields, _RANGES)] if "at_rev" not in fields else []
            if not listed:
                await self._delete_named(fields)
                return await self._send(op, fields, kind, seconds)
        if op == "range":
            return await self._list(fields, self._running[listed[0]].rev)
        if kind is Kind.READ and not any("compare" in part for part in (fields, *fields["do"])):
            return {"results": await self._read_in_order(fields["do"])}
        if error := await self._outcome(listed):
            raise _not_sent(error)
        return await self.request(op, fields, kind, seconds)

    def begin_request(self) -> "asyncio.Future[None]":
        """Let flushes wait for a request; return the future that :meth:`end_request` ends."""
        self._requests.add(end := asyncio.get_running_loop().create_future())
        return end

    def end_request(self, end: "asyncio.Future[None]") -> None:
        """Record that a request has ended."""
        self._requests.remove(end)
        self._beginning.pop(end, None)
        end.set_result(None)

    @contextlib.contextmanager
    def _under_way(self) -> Iterator["asyncio.Future[None]"]:
        end = self.begin_request()
        try:
            yield end
        finally:
            self.end_request(end)

    async def _outcome(self, prefixes: list[bytes]) -> RequestError | None:
        for outcome in [self._running[prefix].outcome for prefix in prefixes]:
            if error := await asyncio.shield(outcome):
                return error
        return None

    def _keys_by_database(self, request: Fields, names: tuple[str, ...]) -> dict[bytes, set[bytes]]:
        """Return the keys in these fields of a request, by the prefixes of running flushes."""
        keys = {*keys_of([request], names)}
        found = {
            flushed: {key for key in keys if key.startswith(flushed)} for flushed in self._running
        }
        return {prefix: its_keys for prefix, its_keys in found.items() if its_keys}

    async def _delete_all(self, prefix: bytes) -> None:
        """Delete the stale keys in their order, and start again if there was another flush."""
        flush = self._running[prefix]
        first = {"prefix": prefix, "keys_only": True, "limit": BATCH_OPS_MAX}
        listing = first
        rev = flush.rev
        while True:
            try:
                page = await self._send("range", listing, Kind.READ, self._seconds)
                if page["at_rev"] < rev:  # The cluster was replaced by a new one.
                    break
                await self._delete(page["items"], rev)
            except RequestError as error:
                flush.outcome.set_result(error)
                flush.outcome = asyncio.Future()
                await asyncio.sleep(RETRY_SECONDS)
                continue
            if rev != flush.rev:
                listing = first
                rev = flush.rev
            elif page["more"]:
                listing = {**first, "after": page["items"][-1]["key"]}
            else:
                break
        self._running.pop(prefix).outcome.set_result(None)

    async def _delete_named(self, request: Fields) -> None:
        """Delete the stale keys that a request names. Only a range shows if a key is bound."""
        databases = self._keys_by_database(request, _KEYS).items()
        try:
            for prefix, keys, rev in [
                (*database, self._running[database[0]].rev) for database in databases
            ]:
                end = prefix[:-1] + bytes([prefix[-1] + 1])
                first = {"op": "range", "end": end, "keys_only": True, "limit": 1}
                pages = await self._execute([{**first, "start": key} for key in keys], Kind.READ)
                items = [item for page in pages for item in page.get("items", ())]
                await self._delete([item for item in items if item["key"] in keys], rev)
        except RequestError as error:
            raise _not_sent(error) from error

    async def _delete(self, items: list[Fields], rev: int) -> None:
        """Delete those of the listed keys that are stale, unless they have changed since."""
        stale = [item for item in items if _is_stale(item, rev)]
        await self._execute(
            [{"op": "delete", "key": item["key"], "if_mod_rev": item["mod_rev"]} for item in stale],
            Kind.MUTATION,
        )

    async def _execute(self, operations: list[Fields], kind: Kind) -> list[Fields]:
        """Execute independent operations in as many requests as they need."""
        if not operations:
            return []
        if len(operations) <= BATCH_OPS_MAX:
            try:
                reply = await self._send("group", {"do": operations}, kind, self._seconds)
                return [*reply["results"]]
            except RequestError as error:
                if error.applied == "yes":  # The results of deletions are not needed.
                    return []
                if not isinstance(error, TooLarge) or len(operations) == 1:
                    raise
        half = len(operations) // 2
        results = await self._execute(operations[:half], kind)
        return results + await self._execute(operations[half:], kind)

    async def _read_in_order(self, operations: list[Fields]) -> list[Fields]:
        """Execute the reads of separate commands, each range in a request of its own."""
        results: list[Fields] = []
        for is_range, run in groupby(operations, lambda operation: operation["op"] == "range"):
            reads = [*run]
            requests: list[Fields] = reads if is_range else [{"op": "group", "do": reads}]
            for request in requests:
                fields = {name: value for name, value in request.items() if name != "op"}
                reply = await self.request(request["op"], fields, Kind.READ, self._seconds)
                results += [reply] if is_range else reply["results"]
        return results

    async def _list(self, fields: Fields, rev: int) -> Fields:
        """Return the result of a range without its stale keys. It has no ``at_rev``."""
        counts = fields.get("count_only", False)
        limit = math.inf if counts else fields.get("limit", RANGE_LIMIT_DEFAULT)
        listing = {**fields, "count_only": False, "keys_only": True, "limit": RANGE_LIMIT_MAX}
        items: list[Fields] = []
        count = 0
        while True:
            page = await self._send("range", listing, Kind.READ, self._seconds)
            fresh = [item for item in page["items"] if not _is_stale(item, rev)]
            items += [] if counts else fresh[: int(limit) - count]
            count += len(fresh)
            if count >= limit or not page["more"]:
                more = page["more"] or count > limit
                return {"ok": True, "items": items, "count": min(count, limit), "more": more}
            listing["after"] = page["items"][-1]["key"]


def _is_stale(item: Fields, rev: int) -> bool:
    return bool(item["mod_rev"] <= rev and not item.get("session"))


def keys_of(operations: Iterable[Fields], names: tuple[str, ...] = _KEYS) -> Iterator[bytes]:
    """Yield these fields of requests or operations, and of operations and conditions in them."""
    for operation in operations:
        yield from (operation[name] for name in names if name in operation)
        yield from keys_of(
            (*operation.get("ops", ()), *operation.get("compare", ()), *operation.get("do", ())),
            names,
        )


async def _wait_for(ends: "list[asyncio.Future[None]]") -> float:
    """Wait until requests have ended, and return how long that took."""
    began = time.monotonic()
    if ends:
        await asyncio.wait(ends)
    return time.monotonic() - began


def _not_sent(error: RequestError) -> RequestError:
    if error.applied == "no":
        return error
    return Unreachable(f"it was not sent, because a flush of its database is interrupted: {error}")
