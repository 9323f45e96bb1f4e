"""Executes a plan atomically: in one request if it fits, and otherwise as a large transaction."""

import contextlib
from typing import Final

from ....client.raw import Fields
from ....errors import Forbidden, NoSpace, RequestError, TooLarge, Unsupported
from ....limits import TRANSACTION_KEYS_MAX
from ....store.collections.actions import Pop, PopRandom, RemoveRange
from ..cluster.backend import Backend
from ..cluster.deadline import Caller, Deadline
from ..commands.databases import Database
from ..commands.effects import (
    databases_of,
    flattened,
    has_writes,
    is_pop,
    keys_of,
    names_too_many_elements,
    needs_large_transaction,
    returns_string,
    stored_keys,
)
from ..commands.error_replies import partly_done
from ..commands.plans import Arguments, Plan, Results
from ..limits import ELEMENT_REPLY_BYTES_MAX
from ..resp.replies import Reply
from . import large_transactions
from .large_operations import remaining_removal
from .large_transactions import LargeTransaction, fits_one_request
from .turns import in_turns

NO_TRANSACTIONS: Final = (Unsupported, Forbidden, NoSpace)
"""The cluster can't begin a large transaction, but a command may still work key by key."""
SMALL_ELEMENTS: Final = 1_000
"""A write with more elements waits for the earlier commands of its connection."""

_POPPED_BYTES: Final = 15 * 1024 * 1024


async def execute(
    backend: Backend, operations: list[Fields], deadline: Deadline, caller: Caller | None = None
) -> Results:
    """Return the results of operations. ``caller`` is the client, if they may remove its reply.

    Raises:
        RequestError: The operations have failed as a whole.
    """
    fits = fits_one_request(operations)
    if fits and (results := await _in_one_request(backend, operations, deadline)) is not None:
        return results
    try:
        return await execute_large(backend, operations, deadline, caller)
    except Unsupported:  # During an upgrade, a slow request is better than an error.
        if fits or (results := await _in_one_request(backend, operations, deadline)) is None:
            raise
        return results


async def _in_one_request(
    backend: Backend, operations: list[Fields], deadline: Deadline
) -> Results | None:
    """Return the results, or None if a limit has refused the request without a change."""
    if any(map(names_too_many_elements, flattened(operations))):
        return None
    with contextlib.suppress(TooLarge):
        results = await backend.execute_large(operations, deadline)
        if not needs_large_transaction(operations, results):
            return results
    return None


async def execute_large(
    backend: Backend, operations: list[Fields], deadline: Deadline, caller: Caller | None = None
) -> Results:
    """Like :func:`execute`, for operations that are known to exceed one request."""
    is_group = len(operations) == 1 and "do" in operations[0]
    databases: set[int] = set()
    stored: set[bytes] = set()
    writes = returns_data = False
    async for some in in_turns(operations[0]["do"] if is_group else operations):
        databases |= databases_of(some)
        stored.update(stored_keys(some))
        writes = writes or has_writes(some)
        returns_data = returns_data or any(map(_returns_data, flattened(some)))
    if len(stored) > TRANSACTION_KEYS_MAX:
        raise TooLarge(
            f"at most {TRANSACTION_KEYS_MAX} keys can change at once: nothing was changed"
        )
    if is_group:
        databases |= databases_of(operations[0]["compare"])

    async def body(transaction: LargeTransaction) -> Results:
        transaction.recipient = caller if returns_data else None
        if is_pop(operations[0]):
            transaction.reply_bytes_max = ELEMENT_REPLY_BYTES_MAX
        return await transaction.execute(operations)

    # Writers need no such turn, because each database has only one at a time.
    async with contextlib.nullcontext() if writes else backend.large_read(deadline):
        return await large_transactions.run(backend, databases, deadline, body, writes=writes)


def _returns_data(operation: Fields) -> bool:
    return is_pop(operation) or returns_string(operation) or operation["op"] == "collection_read"


def is_small_write(plan: Plan, database: Database, arguments: Arguments) -> bool:
    """Return whether one request certainly suffices for a write to a collection."""
    if not plan.operations:
        return True
    action = plan.operations[0]["action"]
    value_bytes = database.context.value_bytes
    if type(action) is Pop or type(action) is PopRandom:
        return action.count <= min(SMALL_ELEMENTS, max(1, _POPPED_BYTES // value_bytes))
    if type(action) is RemoveRange or len(arguments) > SMALL_ELEMENTS:
        return False
    return 2 * sum(map(len, arguments)) <= value_bytes  # `limits.request` is never less.


async def run(backend: Backend, plan: Plan, deadline: Deadline, caller: Caller) -> Reply:
    """Execute a command that is never chunked by key."""
    [operation] = plan.operations
    if isinstance(operation.get("action"), RemoveRange):
        return plan.answer([await _remove_range(backend, operation, deadline)])
    keys = {} if is_pop(operation) else dict.fromkeys(keys_of(plan.operations))
    with backend.reservations.reserve(keys, deadline):
        return plan.answer(await execute(backend, plan.operations, deadline, caller))


async def _remove_range(backend: Backend, operation: Fields, deadline: Deadline) -> Fields:
    """Remove members of a sorted set. In a group, too many are refused instead of truncated."""
    [group] = await execute(backend, [{"op": "group", "compare": [], "do": [operation]}], deadline)
    result: Fields = group["results"][0] if group["ok"] else group
    if not result.get("more"):
        return result
    # Compatibility with 0.3.0: until all nodes are upgraded, the removal is truncated.
    action = remaining_removal(operation["action"], result["count"])
    try:
        rest = await _remove_range(backend, operation | {"action": action}, deadline)
    except RequestError as error:
        raise partly_done("some elements", error) from error
    return rest | {"count": result["count"] + rest.get("count", 0)}
