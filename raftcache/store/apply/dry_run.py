"""Finds out what a write would do to the memory if it were applied next. The store does not change.

The write is executed by the usual functions, on staged changes that are never committed.
"""

from collections import Counter
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from raftcache.common.process.progress import with_progress
from raftcache.store.model.commands import (
    Batch,
    Group,
    IdempotentBatch,
    IdempotentCommand,
    Mark,
    Part,
    RejectedOperation,
    Txn,
)
from raftcache.store.model.records import EPHEMERAL_INDEX_BYTES
from raftcache.store.model.results import Failure, TxnResult
from raftcache.store.state.keyspace import Keyspace

from . import elements, flushes, reads, transactions, writes
from .context import ExecutionContext, Handler, StagedChanges, StoreLimits
from .undoable_changes import UndoableChanges


class Effect(NamedTuple):
    """The effect of a write on memory use."""

    growth: int
    changes: dict[bytes, int]
    """The growth of each key that the command changes."""


def dry_run(keyspace: Keyspace, limits: StoreLimits, command: Part) -> Effect:
    """Return the effect of a command of a client."""
    staged = UndoableChanges(keyspace)
    context = ExecutionContext(keyspace, staged, limits, _HANDLERS, now_ms=keyspace.time_ms)
    context.delete_budget = transactions.DELETED_MAX
    context.reply_budget = limits.reply_bytes
    _HANDLERS[type(command)](context, command)
    changes: dict[bytes, int] = {}
    bound: Counter[int] = Counter()
    for key, after in with_progress(list(staged.records.items())):
        before = keyspace.get(key)
        changes[key] = keyspace.size_of(key, after) - keyspace.size_of(key, before)
        bound[before.session if before else 0] -= 1
        bound[after.session if after else 0] += 1
    growth = sum(changes.values())
    for session_id, count in bound.items():
        if session := keyspace.sessions.get(session_id):
            growth += EPHEMERAL_INDEX_BYTES * (bool(len(session.keys) + count) - bool(session.keys))
    return Effect(growth, changes)


def _batch(context: ExecutionContext, command: Batch | IdempotentBatch) -> None:
    batch = command if isinstance(command, Batch) else command.unrolled()
    first: dict[object, Any] = {}  # Of operations with the same number, only the first is executed.
    for position, op in enumerate(batch.ops):
        first.setdefault((op.session, op.seq) if type(op) is IdempotentCommand else position, op)
    transactions.execute_group(context, Group((), tuple(first.values())))


def _txn(context: ExecutionContext, command: Txn) -> None:
    """Execute a branch. A transaction is never part of a batch, so all changes are its own."""
    for branch in (Group(command.compares, command.then), Group((), command.otherwise)):
        result = transactions.execute_group(context, branch)
        if isinstance(result, TxnResult) and result.succeeded:
            if isinstance(context.view, StagedChanges) and Failure in map(type, result.results):
                context.view.records.clear()
            return


def _once(context: ExecutionContext, command: IdempotentCommand) -> None:
    if context.keyspace.sessions.is_new(command.session, command.seq, command.ack):
        _HANDLERS[type(command.op)](context, command.op)


_HANDLERS: Final[Mapping[type, Handler]] = {
    **writes.HANDLERS,
    **elements.HANDLERS,
    **transactions.HANDLERS,
    **flushes.HANDLERS,
    **reads.HANDLERS,  # A read that exceeds a limit discards the writes of its group.
    RejectedOperation: lambda _context, refused: Failure(refused.error, refused.message),
    Mark: lambda _context, _op: None,
    Batch: _batch,
    IdempotentBatch: _batch,
    Txn: _txn,
    IdempotentCommand: _once,
}
"""The handlers that would change the keyspace itself are replaced."""
