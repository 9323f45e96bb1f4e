"""Keeps an absolute expiry time from moving by the time that its write has waited.

A client gives such a time twice: as a Unix time, and as the time to live that was left when it
built the request. A retry must repeat the same operations, so it reports its wait in ``waited_ms``.
When the leader proposes the write, it subtracts that wait and its own from the time to live.

Both waits are durations of a monotonic clock, and are rounded down. So no key expires early, and no
wall clock of a node matters. The log has only the result.
"""

from typing import Final, TypeVar

from msgspec.structs import replace

from raftcache.node.messages.pending import Pending
from raftcache.store.model.commands import (
    Batch,
    Command,
    Fenced,
    Group,
    IdempotentBatch,
    IdempotentCommand,
    Part,
    SetDeadline,
    Txn,
)

_FIELD: Final = b"unix_ms"
_P = TypeVar("_P", bound=Part)


def may_have_absolute_expiry(pending: Pending) -> bool:
    """Return whether the request names the field. That is much faster than a look at its parts."""
    return _FIELD in pending.frame


def with_start_of_wait(pending: Pending, now_us: int) -> Pending:
    """Return a write that knows since when it waits.

    ``now_us`` must be read after the write has arrived. The start of the turn is too early, because
    the process may have been paused since.
    """
    if pending.waits_since_ms is not None:
        return pending
    waited_ms = pending.request.arguments.get("waited_ms", 0)
    return replace(pending, waits_since_ms=now_us // 1_000 + 1 - waited_ms)


def command_at(now_ms: int, pending: Pending) -> Command:
    """Return the command of a write, with its absolute expiry times counted from ``now_ms``."""
    command, since_ms = pending.request.command, pending.waits_since_ms
    assert command is not None, "only writes are proposed"
    if since_ms is None or since_ms >= now_ms:
        return command
    return _shortened(now_ms - since_ms, command)


def _shortened(wait_ms: int, command: _P) -> _P:
    """Subtract a wait from each time to live that stands for an absolute expiry time.

    The command keeps its digest, so that a retry is still recognized. The chunk of a large
    transaction is unchanged, because its times count from the begin of the transaction.
    """

    def all_shortened(commands: tuple[Part, ...]) -> tuple[Part, ...]:
        return tuple([_shortened(wait_ms, part) for part in commands])

    if isinstance(command, (IdempotentCommand, Fenced)):
        return replace(command, op=_shortened(wait_ms, command.op))
    if isinstance(command, (Batch, IdempotentBatch, Group)):
        return replace(command, ops=all_shortened(command.ops))
    if isinstance(command, Txn):
        then, otherwise = all_shortened(command.then), all_shortened(command.otherwise)
        return replace(command, then=then, otherwise=otherwise)
    if isinstance(command, SetDeadline) and command.unix_ms and command.ttl_ms is not None:
        least_ms = min(0, command.ttl_ms)  # At 0 the key expires, and below 0 it is deleted.
        return replace(command, ttl_ms=max(least_ms, command.ttl_ms - wait_ms))
    return command
