"""Reads a collection in chunks, if its elements exceed the size limit of one reply.

The leader pins a snapshot of the collection at the first chunk. So the read sees one revision, and
writers neither wait for it nor disturb it.
"""

import asyncio
import contextlib
import random
from collections.abc import Awaitable, Callable
from functools import partial
from itertools import chain
from typing import Any, Final, Literal, TypeAlias, TypeVar, get_args

from msgspec.structs import replace

from raftcache.client.raw import Operation, Result
from raftcache.errors import Compacted, Overloaded, TooLarge
from raftcache.gateway.redis.backend.backend import Backend
from raftcache.gateway.redis.backend.context import CommandContext
from raftcache.gateway.redis.commands.collections.plans import seed
from raftcache.gateway.redis.commands.effects import is_truncated
from raftcache.gateway.redis.commands.error_replies import check_reply_size
from raftcache.gateway.redis.commands.plans import Plan, Results
from raftcache.gateway.redis.limits import ELEMENT_OVERHEAD_BYTES, ELEMENT_REPLY_BYTES_MAX, MIB
from raftcache.gateway.redis.resp.replies import Reply, unavailable
from raftcache.store.collections.actions import (
    ELEMENTS_MAX,
    Action,
    Count,
    Find,
    GroupListing,
    ListGroupDetails,
    LookUp,
    Ranks,
    Sample,
    Slice,
)
from raftcache.store.collections.consumer_groups.rows import rows_bytes

from .soft_limits import SKIPPED, fits_whole, has_enough

ATTEMPTS: Final = 3
"""The maximum number of attempts. A read restarts if the leader loses the pinned snapshot."""
LONG_PAGE_BYTES: Final = 16 * MIB
"""Where a scan with a high ``COUNT`` ends a page that has exceeded the reply of a shared request.

It is several times that reply, because the nodes have read those elements in vain.
"""

_Sliced = TypeVar("_Sliced", bound=Slice | Find)
_Column: TypeAlias = Literal["members", "values", "scores", "numbers", "rows", "deleted"]
_COLUMNS: Final[tuple[_Column, ...]] = get_args(_Column)
_LISTED_KEY_BYTES: Final = 400
"""The memory of a listed key besides its name."""
_PAUSE_SECONDS: Final = 0.05
_PAUSES_MAX: Final = 80


def elements_bytes(result: Result) -> int:
    """Return an estimate of the memory that the elements or keys in a result use."""
    if "results" in result:
        return sum(map(elements_bytes, result["results"]))
    columns = [column for name in _COLUMNS if (column := result.get(name))]
    # In the result of a deletion of keys, `deleted` is a number.
    count = sum([len(column) for column in columns if not isinstance(column, int)])
    listed_bytes = _LISTED_KEY_BYTES * len(result.get("items", ()))
    return ELEMENT_OVERHEAD_BYTES * count + listed_bytes + payload_bytes(result)


def payload_bytes(result: Result) -> int:
    """Return the length of the strings, elements and listed keys in a result."""
    if "results" in result:
        return sum(map(payload_bytes, result["results"]))
    if type(string := result.get("value") or result.get("prev")) is bytes:
        return len(string)
    if "items" in result:
        return sum([len(item["key"]) for item in result["items"]])
    texts = chain(result.get("members") or (), filter(None, result.get("values") or ()))
    return sum(map(len, texts)) + rows_bytes(result.get("rows"))


class Collected:
    """The elements of several results, as one result."""

    def __init__(self) -> None:
        self.result: Result = {"ok": True, "length": 0, "count": 0}
        self.count = 0
        self.size = 0

    def add(self, result: Result) -> int:
        """Append the elements of a result, and return their number."""
        count = 0
        others = result.copy()
        for name in _COLUMNS:
            if (column := others.pop(name, None)) is not None:
                collected: list[Any] = self.result.setdefault(name, [])
                collected += column
                count = len(column)
        self.result |= others
        self.count += count
        self.size += elements_bytes(result)
        return count


class Reader:
    """Reads a collection in chunks from one pinned snapshot. A retry needs a new reader.

    ``request`` sends an operation of up to ``request_bytes``, and raises an error if the operation
    fails. ``used_bytes`` is the size of the command's reply so far. With ``room_bytes``, a slice
    may end early (``soft_limits``).
    """

    def __init__(
        self,
        request: Callable[[Operation], Awaitable[Result]],
        operation: Operation,
        used_bytes: int,
        request_bytes: int,
        room_bytes: int | None = None,
    ) -> None:
        self._send = request
        self._request_bytes = request_bytes
        self._fields: Operation = {
            "key": operation["key"],
            "type": operation["type"],
            "reader": seed(),
        }
        self._collected = Collected()
        self._used_bytes = used_bytes
        self._room_bytes = room_bytes

    async def read(self, action: Action) -> Result:
        """Execute a collection read in as many chunks as it needs, and return the merged result.

        Raises:
            Compacted: The leader no longer has the pinned snapshot.
        """
        if isinstance(action, LookUp):
            await self._look_up(action)
        elif isinstance(action, Sample):
            await self._sample(action)
        elif isinstance(action, Slice | Find):
            await self._slice(action)
        elif isinstance(action, GroupListing):
            await self._list(action)
        else:
            return await self._ask(action, last=True)
        return self._collected.result

    async def read_page(self, action: Action, enough_bytes: int = 0) -> Result:
        """Like :meth:`read`, but end a slice with the chunk that reaches ``enough_bytes``.

        If the result has ``more``, its last member has no value: it is the first that was left out.
        """
        if not isinstance(action, Slice):
            return await self.read(action)
        while True:
            result = await self._ask(action, last=True)
            action = _rest_of(action, self._add(result))
            if not result["more"] or self._collected.size >= enough_bytes:
                break
        page = self._collected.result
        if result["more"]:
            following = replace(action, limit=1, values=False)
            page["members"] += (await self._ask(following, last=True))["members"]
        return page

    async def _slice(self, action: Slice | Find) -> None:
        while True:
            result = await self._ask(action, last=True)
            if self._room_bytes is None:
                check_size(ELEMENT_OVERHEAD_BYTES * result["count"])
            count = self._add(result)
            if not result["more"]:
                return
            if await self._ends_early(result["count"] - count):
                await self._ask(Count(), last=True)  # This releases the snapshot.
                return
            action = _rest_of(action, count)

    async def _list(self, action: GroupListing) -> None:
        while True:
            result = await self._ask(action, last=True)
            count = self._add(result)
            if not result["more"]:
                return
            action = replace(action, start=result["cursor"])
            if not isinstance(action, ListGroupDetails) and action.limit is not None:
                action = replace(action, limit=action.limit - count)

    async def _look_up(self, action: LookUp) -> None:
        while rest := action.members[self._collected.count :][: ELEMENTS_MAX + 1]:
            chunk = replace(action, members=rest[: _fitting(rest, self._request_bytes)])
            self._add(await self._ask(chunk, last=len(chunk.members) == len(rest)))

    async def _sample(self, action: Sample) -> None:
        length = (await self._ask(Count(), last=False))["length"]
        wanted = action.count if action.repeats and length else min(action.count, length)
        check_size(ELEMENT_OVERHEAD_BYTES * wanted)
        if not action.repeats and 2 * wanted >= length:
            await self._slice(Slice(Ranks(), values=action.values))
            chosen = random.sample(range(length), wanted)
            self._collected.result = _selected(self._collected.result, chosen)
            return
        seen: set[bytes] = set()
        while missing := wanted - self._collected.count:
            chunk = replace(action, seed=seed(), count=min(missing, ELEMENTS_MAX))
            result = await self._ask(chunk, last=False)
            if not action.repeats:
                names = result["members"]
                result = _selected(result, [n for n, name in enumerate(names) if name not in seen])
                seen.update(names)
            self._add(result)
        await self._ask(Count(), last=True)

    async def _ends_early(self, remaining: int) -> bool:
        collected, room_bytes = self._collected, self._room_bytes
        seems_full = has_enough(room_bytes, collected.size, collected.count, remaining)
        return seems_full and not await fits_whole(self._send, self._fields["key"], room_bytes)

    def _add(self, result: Result) -> int:
        count = self._collected.add(result)
        check_size(self._used_bytes + self._collected.size)
        return count

    async def _ask(self, action: Action, *, last: bool) -> Result:
        fields: Operation = {**self._fields, "action": action, "last": last}
        for _ in range(_PAUSES_MAX):
            with contextlib.suppress(Overloaded):
                return await self._request(fields)
            await asyncio.sleep(_PAUSE_SECONDS)
        return await self._request(fields)

    async def _request(self, fields: Operation) -> Result:
        result = await self._send({"op": "collection_read", **fields})
        self._fields["mod_rev"] = result["mod_rev"]
        return result


def _rest_of(action: _Sliced, count: int) -> _Sliced:
    """Return the action that continues a read after ``count`` elements."""
    limit = None if action.limit is None else action.limit - count
    return replace(action, offset=action.offset + count, limit=limit)


def _fitting(members: list[bytes], bytes_max: int) -> int:
    """Return how many leading members are sure to fit into a request, but at least one."""
    count = min(len(members), ELEMENTS_MAX)
    while count > 1 and sum(map(len, members[:count])) + 4 * count > bytes_max:
        count //= 2
    return count


def _selected(result: Result, positions: list[int]) -> Result:
    selected = result.copy()
    for name in _COLUMNS:
        if column := result.get(name):
            selected[name] = [column[position] for position in positions]
    return selected


def check_size(size: int) -> None:
    """Refuse a reply whose elements need too much memory."""
    advice = "read fewer elements at once, by ranges or with a cursor"
    check_reply_size(size, ELEMENT_REPLY_BYTES_MAX, advice)


async def result_of(
    backend: Backend,
    operation: Operation,
    used_bytes: int,
    context: CommandContext,
    soft_limit: int | None = None,
    read: Callable[[Reader, Action], Awaitable[Result]] = Reader.read,
) -> Result:
    """Execute a read in chunks. Except for one chunk, this needs :meth:`Backend.large_read`."""
    if operation["op"] == "group":  # Its condition keeps the result small.
        return (await backend.execute([operation], context))[0]
    room_bytes = None if soft_limit is None else soft_limit - used_bytes
    if room_bytes is not None and room_bytes <= 0:
        return SKIPPED
    for _ in range(ATTEMPTS):
        with contextlib.suppress(Compacted):
            request = partial(backend.request, context=context)
            reader = Reader(request, operation, used_bytes, backend.value_bytes, room_bytes)
            return await read(reader, operation["action"])
    raise unavailable(
        f"the leader has changed {ATTEMPTS} times during the command, and nothing was"
        " read: try again later"
    )


async def run(
    backend: Backend, plan: Plan, context: CommandContext, soft_limit: int | None = None
) -> Reply:
    """Execute the plan of a read that has exceeded the size limit of a request or a reply."""
    results = []
    used_bytes = 0
    async with backend.large_read(context):
        for read in plan.operations:
            results.append(await result_of(backend, read, used_bytes, context, soft_limit))
            used_bytes += elements_bytes(results[-1])
        return plan.answer(results)


async def scan_page(
    backend: Backend, plan: Plan, context: CommandContext, *, is_extended: bool
) -> Reply:
    """Execute the plan of ``HSCAN``, ``SSCAN`` or ``ZSCAN``. Large elements shorten the page.

    ``is_extended``: the plan reads more than its client has asked for. Its page then has only one
    chunk.
    """
    read_page = partial(result_of, backend, plan.operations[0], 0, context)
    if is_extended:
        return plan.answer([await read_page(read=Reader.read_page)])
    if results := await _read_at_once(backend, plan, context):
        return plan.answer(results)
    async with backend.large_read(context):
        long_page = partial(Reader.read_page, enough_bytes=LONG_PAGE_BYTES)
        return plan.answer([await read_page(read=long_page)])


async def at_once_if_possible(
    backend: Backend, plan: Plan, context: CommandContext, soft_limit: int | None = None
) -> Reply:
    """Execute the plan of a read. It shares a request unless its reply is too large."""
    if (results := await _read_at_once(backend, plan, context)) is not None:
        return plan.answer(results)
    return await run(backend, plan, context, soft_limit)


async def _read_at_once(backend: Backend, plan: Plan, context: CommandContext) -> Results | None:
    with contextlib.suppress(TooLarge):
        results = await backend.execute(plan.operations, context)
        if not is_truncated(results):
            return results
    return None
