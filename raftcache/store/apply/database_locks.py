"""Refuses writes to databases that a large transaction has locked; part of command version 8.

A gateway merges the commands of many connections into one group or batch with one sequence number.
The refusal of such a request is stored in the reply cache, so a delayed duplicate can't be applied
later. The gateway can then safely regroup the commands under new sequence numbers. Other clients
simply retry the same request.
"""

from dataclasses import replace
from typing import Final

from raftcache.common.process.progress import with_progress
from raftcache.operations import REDIS_PREFIXES
from raftcache.store.model.commands import (
    KEY_COMPARES,
    READS,
    Batch,
    ClaimJob,
    CollectionReturn,
    CompareRange,
    DeleteRange,
    Evict,
    EvictByPolicy,
    Group,
    IdempotentCommand,
    Mark,
    Part,
    Touch,
)
from raftcache.store.model.records import Span, prefix_end
from raftcache.store.model.results import Failure, Result
from raftcache.store.state.held_pops import origin_of
from raftcache.store.state.keyspace import Keyspace

from .context import ExecutionContext, Handler
from .exactly_once import execute_once

RETRY_AFTER_MS: Final = 50

_REASON: Final = (
    "a large transaction has locked a Redis database of this write: nothing was changed"
)
_RETRY: Final = Failure("overloaded", f"{_REASON}; try again", retry_after_ms=RETRY_AFTER_MS)
_RENUMBER: Final = Failure(
    "results_full", f"{_REASON}; send it again with a new `seq`", retry_after_ms=RETRY_AFTER_MS
)
"""``results_full`` is the only error that gateways of every release retry with a new ``seq``."""
_REFUSING: Final[dict[type, Handler]] = dict.fromkeys(
    (Batch, Group), lambda _context, _command: _RENUMBER
)
_HARMLESS: Final = READS | KEY_COMPARES | {CompareRange, Mark, Touch, Evict, EvictByPolicy}


def refusal_by_lock(context: ExecutionContext, command: Part) -> Result | None:
    """Return the result of a command that writes to a locked database, or else None."""
    keyspace = context.keyspace
    prefixes = tuple([REDIS_PREFIXES[number] for number in keyspace.transactions.locked_databases])
    if not prefixes or not writes_to(keyspace, command, prefixes):
        return None
    keyspace.transactions.note_waiter()
    if type(command) is not IdempotentCommand:
        return _RETRY
    if type(command.op) in _REFUSING:
        return execute_once(replace(context, handlers=_REFUSING), command)
    return None if keyspace.sessions.is_used(command.session, command.seq) else _RETRY


def writes_to(keyspace: Keyspace, command: Part, prefixes: tuple[bytes, ...]) -> bool:
    """Return whether a command of a client may change a key with one of these prefixes."""
    if type(command) in _HARMLESS:
        return False
    if parts := command.parts():
        return any(writes_to(keyspace, part, prefixes) for part in with_progress(parts))
    if type(command) is CollectionReturn:
        popped = keyspace.get(command.key)
        origin = None if popped is None else origin_of(popped)
        return origin is not None and origin.key.startswith(prefixes)
    if hasattr(command, "key"):
        return any(key.startswith(prefixes) for key in named_keys(command))
    if isinstance(command, DeleteRange):
        span = Span(command.start, command.end)
    elif isinstance(command, ClaimJob):
        span = Span(command.prefix, prefix_end(command.prefix))
    else:
        return False
    return span.start.startswith(prefixes) or any(prefix in span for prefix in prefixes)


def named_keys(command: Part) -> tuple[bytes, ...]:
    """Return all keys of a command that has a ``key``. A missing target is an empty key."""
    key = getattr(command, "key", b"")
    return key, getattr(command, "target", b""), *getattr(command, "others", ())
