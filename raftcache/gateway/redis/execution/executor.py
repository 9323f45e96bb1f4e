"""Executes commands that may be too large to share a request with other commands.

The ``Execution`` in a command's row of the command table selects the method.
"""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Final

from msgspec.structs import replace

from raftcache.errors import RequestError
from raftcache.gateway.redis.backend.backend import Backend
from raftcache.gateway.redis.backend.context import CommandContext
from raftcache.gateway.redis.blocking.polls import is_poll
from raftcache.gateway.redis.chunking import (
    element_reads,
    element_writes,
    key_chunks,
    key_listing,
    key_reads,
    key_writes,
)
from raftcache.gateway.redis.commands import listing
from raftcache.gateway.redis.commands.collections import scans
from raftcache.gateway.redis.commands.command import Execution
from raftcache.gateway.redis.commands.effects import SMALL_OPERATIONS
from raftcache.gateway.redis.commands.error_replies import reply_of
from raftcache.gateway.redis.commands.patterns import Pattern
from raftcache.gateway.redis.commands.plans import Arguments, Plan
from raftcache.gateway.redis.limits import LARGE_COMMAND_BYTES
from raftcache.gateway.redis.resp.replies import Reply

from . import flush
from .running_memory import command_bytes
from .state import ClientState, Waiting

_ELEMENT_WRITE: Final = Execution.ELEMENT_WRITE  # Members of an enum are slow to look up.
_WITH_FALLBACK: Final = frozenset(
    {Execution.ELEMENT_READ, Execution.STREAM_READ, Execution.VALUE_READ}
)
"""These reads first try to share a request."""
_CHUNKED: Final[Mapping[Execution, Callable[[Backend, Plan, CommandContext], Waiting]]] = {
    Execution.ALL_KEYS_WRITE: key_writes.write_all_or_none,
    Execution.KEY_READ: key_reads.read_keys,
    Execution.VALUE_READ: key_reads.read_keys,
    Execution.ELEMENT_READ: key_reads.read_collections,
    Execution.STREAM_READ: key_reads.read_streams,
}


def work_of(
    client: ClientState, execution: Execution, plan: Plan, arguments: Arguments
) -> Plan | Waiting:
    """Return a plan that can share a request with other commands, or else a coroutine."""
    database = client.session.database
    if execution is _ELEMENT_WRITE:
        if is_poll(plan):
            shared = client.gateway.waiters.polls.shared_plan(plan)
            return shared or execute(client, execution, plan, arguments)
        if element_writes.is_small(plan, database, arguments):
            return plan
    if key_chunks.is_small(plan):
        return plan
    run = partial(execute, client, execution, plan, arguments)
    if execution in _WITH_FALLBACK and len(plan.operations) <= SMALL_OPERATIONS:
        return replace(plan, fallback=run)
    return run()


async def execute(
    client: ClientState, execution: Execution, plan: Plan, arguments: Arguments
) -> Reply:
    """Execute a plan within the gateway's limit for large commands."""
    gateway = client.gateway
    size = command_bytes(arguments, len(plan.operations))
    is_large = size > LARGE_COMMAND_BYTES + gateway.backend.value_bytes
    try:
        with gateway.running_memory.reserve(size if is_large else 0):
            return await _run(client, execution, plan, arguments)
    except RequestError as error:
        return reply_of(error, writes=plan.writes)


async def _run(
    client: ClientState, execution: Execution, plan: Plan, arguments: Arguments
) -> Reply:
    gateway, context = client.gateway, client.context
    backend = gateway.backend
    if execution in _CHUNKED:
        return await _CHUNKED[execution](backend, plan, context)
    match execution:
        case Execution.KEY_WRITE:
            may_split = client.session.may_split
            return await key_writes.write_keys(gateway.nodes, plan, context, may_split=may_split)
        case Execution.ELEMENT_WRITE if is_poll(plan):
            return await gateway.waiters.polls.run(plan, context, client.link)
        case Execution.ELEMENT_WRITE if plan.operations:
            return await element_writes.run(backend, plan, context, client.link.caller)
        case Execution.FLUSH:
            return await flush.run(gateway, plan, context)
        case Execution.KEY_LISTING:
            pattern = Pattern(arguments[1])
            return await key_listing.run(backend, plan, client.session.database, pattern, context)
        case Execution.KEY_SCAN:
            plan = listing.scan(client.session.database, arguments, listing.SCAN_PAGE)
            reply = plan.answer(await backend.execute(plan.operations, context))
        case Execution.ELEMENT_SCAN:
            kind = plan.operations[0]["type"]
            page = scans.scan(kind, client.session.database, arguments, listing.SCAN_PAGE)
            is_extended = page.operations != plan.operations
            reply = await element_reads.scan_page(backend, page, context, is_extended=is_extended)
        case _:
            reply = plan.answer(await backend.execute_large(plan.operations, context))
    if execution in (Execution.KEY_SCAN, Execution.ELEMENT_SCAN):
        await gateway.cursors.wait_until_shared()  # The client may continue at another gateway.
    return reply
