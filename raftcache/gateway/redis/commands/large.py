"""Executes commands that may need several requests. One request is used whenever it suffices."""

import contextlib
from collections.abc import Callable, Coroutine
from functools import partial
from itertools import islice
from typing import Any, Final, TypeAlias

from ....client.raw import Fields
from ....errors import Compacted, DefiniteError, RequestError, TooLarge
from ....limits import BATCH_OPS_MAX, GROUP_OPS_MAX
from ..backend import OPERATIONS_MAX, Backend, is_cut_short
from ..replies import Reply, ReplyError
from .databases import Database
from .listing import names_in
from .patterns import Pattern
from .plans import Arguments, Plan, Results, size_of

REPLY_BYTES_MAX: Final = 64 * 1024 * 1024
"""The maximum of the keys or values that one command collects."""
SMALL_OPERATIONS: Final = 100
"""A plan with more operations gets requests of its own."""

Runner: TypeAlias = Callable[[Backend, Plan, Database, Arguments], Coroutine[Any, Any, Reply]]

_SMALL_VALUE_BYTES: Final = 16 * 1024
_ITEM_BYTES: Final = 48


def is_small(plan: Plan) -> bool:
    """Return whether a request and its reply certainly have room for a plan."""
    return len(plan.operations) <= SMALL_OPERATIONS and all(
        operation["op"] in ("set", "delete", "stat")
        and len(operation.get("value", b"")) <= _SMALL_VALUE_BYTES
        for operation in plan.operations
    )


async def execute(backend: Backend, plan: Plan) -> Results:
    """Execute the operations of a plan in one request. Only small ones share it with others."""
    operations = plan.operations
    size = size_of(operations)
    # Nodes need half as long for a batch of `set`, which only the queue of writes may send.
    if size <= SMALL_OPERATIONS or (size <= OPERATIONS_MAX and _only_sets(operations)):
        return await backend.execute(operations) if size else []
    size -= len(operations) == 1  # The only group of a request does not count.
    if size > GROUP_OPS_MAX:
        raise TooLarge(
            f"this needs {size} operations, and at most {GROUP_OPS_MAX} can be atomic: nothing was"
            " done; send fewer keys or commands at once, or a pipeline without MULTI"
        )
    reply = await backend.request("group", {"do": operations}, writes=plan.writes)
    results: Results = reply["results"]
    return results


def _only_sets(operations: list[Fields]) -> bool:
    return all(operation["op"] == "set" for operation in operations)


async def at_once(backend: Backend, plan: Plan, _database: Database, _: Arguments) -> Reply:
    """Execute a plan that must be atomic."""
    return plan.answer(await execute(backend, plan))


async def values(backend: Backend, plan: Plan, database: Database, arguments: Arguments) -> Reply:
    """Execute ``MGET`` or ``TOUCH``."""
    with contextlib.suppress(TooLarge):
        results = await execute(backend, plan)
        if not is_cut_short(results):
            return plan.answer(results)
        del results  # They would take memory during the wait.
    async with backend.large_read():
        return await in_parts(backend, plan, database, arguments)


async def in_parts(backend: Backend, plan: Plan, _database: Database, _: Arguments) -> Reply:
    """Execute a plan with an independent operation for each key."""
    if plan.writes:
        return await _write_in_parts(backend, plan)
    results: Results = []
    most = _part_size(plan.operations)
    read_bytes = 0
    while part := plan.operations[len(results) : len(results) + most]:
        try:
            done = await _fitting(backend, part, await execute(backend, Plan(part, plan.reply)))
        except TooLarge:
            if len(part) == 1:
                raise
            most = len(part) // 2
            continue
        results += done
        read_bytes += sum(len(result.get("value") or b"") for result in done)
        _check_size(read_bytes, "ask for fewer keys")
    return plan.answer(results)


def _part_size(operations: list[Fields]) -> int:
    if len(operations) <= GROUP_OPS_MAX:
        return GROUP_OPS_MAX
    # It can't be atomic, and small parts delay other clients less.
    return OPERATIONS_MAX if _only_sets(operations) else BATCH_OPS_MAX


async def _write_in_parts(backend: Backend, plan: Plan) -> Reply:
    """Execute ``MSET`` or ``DEL``. For a key that is repeated, the last operation is enough."""
    pending = {operation["key"]: operation for operation in plan.operations}
    most = _part_size([*pending.values()])
    sent: list[Fields] = []
    results: Results = []
    with backend.reservations.reserve(pending) as reservation:
        while keys := [*islice(reservation.next_keys(), most)]:
            part = [pending[key] for key in keys]
            try:
                results += await execute(backend, Plan(part, plan.reply))
            except RequestError as error:
                if isinstance(error, TooLarge) and len(part) > 1:
                    most = len(part) // 2
                    continue
                count = len(sent) + (0 if isinstance(error, DefiniteError) else len(part))
                if not 0 < count < len(sent) + len(pending):
                    raise
                what = f"the first {count} keys" if reservation.is_in_order else "some keys"
                raise partly_done(what, error) from error
            sent += part
            reservation.release(keys)
    return Plan(sent, plan.reply).answer(results)


async def _fitting(backend: Backend, reads: list[Fields], results: Results) -> Results:
    """Return the results before the first one for which the reply had no room; at least one."""
    errors = [result.get("error") for result in results]
    if TooLarge.code not in errors:
        return results
    return results[: errors.index(TooLarge.code)] or [await _alone(backend, reads[0])]


async def _alone(backend: Backend, operation: Fields) -> Fields:
    fields = {name: value for name, value in operation.items() if name != "op"}
    return await backend.request(operation["op"], fields, writes=False)


async def keys(backend: Backend, plan: Plan, database: Database, arguments: Arguments) -> Reply:
    """Execute ``KEYS``."""
    page = await _alone(backend, plan.operations[0])
    if not page["more"]:
        return plan.answer([page])
    del page
    async with backend.large_read():
        list_all = partial(_all_keys, backend, plan.operations[0], database, Pattern(arguments[1]))
        with contextlib.suppress(Compacted):  # A flush may have removed the keys listed so far.
            return await list_all(at_one_revision=True)
        return await list_all(at_one_revision=False)


async def _all_keys(
    backend: Backend, first: Fields, database: Database, pattern: Pattern, *, at_one_revision: bool
) -> Reply:
    """List all pages at the revision of the first, while the history has that.

    Raises:
        Compacted: it no longer has, and ``at_one_revision`` is set.
    """
    operation = dict(first)
    found: list[bytes] = []
    size = 0
    while True:
        try:
            result = await _alone(backend, operation)
        except Compacted:
            if at_one_revision:
                raise
            del operation["at_rev"]
            continue
        names = [*filter(pattern.matches, names_in(database, result))]
        found += names
        size += sum(map(len, names)) + _ITEM_BYTES * len(names)
        _check_size(size, "use SCAN")
        if not result["more"]:
            return found
        operation["after"] = result["items"][-1]["key"]
        operation["at_rev"] = result["at_rev"]


def partly_done(what: str, error: RequestError) -> ReplyError:
    """Return the reply of a write that has failed after some of its parts."""
    return ReplyError(
        f"UNCERTAIN the command was interrupted, and may have been applied only to {what}: repeat"
        f" it ({error})"
    )


def _check_size(size: int, advice: str) -> None:
    if size > REPLY_BYTES_MAX:
        raise ReplyError(f"ERR the reply would exceed {REPLY_BYTES_MAX >> 20} MiB: {advice}")
