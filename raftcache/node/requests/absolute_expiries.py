"""Keeps an absolute expiry time from moving by the time that its write has waited.

A client gives such a time twice: as a Unix time, and as the time to live that was left when it
built the request. The write may then wait at a gateway, in a socket or at a node, and a retry must
repeat the same request. So the leader shortens the time to live when it proposes the write. It
never lengthens it. The log has only the result, so no other node reads a clock.
"""

from typing import Any, Final

from msgspec.structs import replace

from ...store.model.commands import (
    Batch,
    Fenced,
    Group,
    IdempotentBatch,
    IdempotentCommand,
    SetDeadline,
    Txn,
)
from ..messages.pending import Pending

WAIT_MS_MAX: Final = 24 * 60 * 60 * 1_000
"""A longer difference between the two times is no wait: one of the clocks is wrong."""

_FIELD: Final = b"unix_ms"


def may_have_absolute_expiry(pending: Pending) -> bool:
    """Return whether the request names the field. That is much faster than a look at its parts."""
    return _FIELD in pending.frame


def counted_from(unix_ms: int, command: Any) -> Any:
    """Return a command whose absolute expiry times count from ``unix_ms``.

    The command keeps its digest, so that a retry is still recognized. The chunk of a large
    transaction is unchanged, because its times count from the begin of the transaction.
    """

    def all_counted(commands: tuple[Any, ...]) -> tuple[Any, ...]:
        return tuple([counted_from(unix_ms, part) for part in commands])

    if isinstance(command, (IdempotentCommand, Fenced)):
        return replace(command, op=counted_from(unix_ms, command.op))
    if isinstance(command, (Batch, IdempotentBatch, Group)):
        return replace(command, ops=all_counted(command.ops))
    if isinstance(command, Txn):
        then, otherwise = all_counted(command.then), all_counted(command.otherwise)
        return replace(command, then=then, otherwise=otherwise)
    return _shortened(unix_ms, command) if isinstance(command, SetDeadline) else command


def _shortened(unix_ms: int, command: SetDeadline) -> SetDeadline:
    if command.unix_ms is None or command.ttl_ms is None:
        return command
    ttl_ms = command.unix_ms - unix_ms
    return (
        replace(command, ttl_ms=ttl_ms) if 0 < command.ttl_ms - ttl_ms <= WAIT_MS_MAX else command
    )
