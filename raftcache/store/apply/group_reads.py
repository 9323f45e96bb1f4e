"""Refuses a group that writes if its reads return too many bytes; part of command version 7.

A failed operation does not stop a group. Without this check, a group that reads a list and then
deletes it would lose the elements if the read were too large. The check runs the reads in advance,
against the state before the group.
"""

from collections.abc import Sequence
from typing import Final

from raftcache.common.process.progress import with_progress
from raftcache.store.collections.execute import execute, result_bytes
from raftcache.store.collections.outcome import RESULT_BYTES_MAX, RefusedActionError
from raftcache.store.collections.reads import ITEM_BYTES
from raftcache.store.collections.values import Collection
from raftcache.store.model.commands import CollectionRead, Part
from raftcache.store.model.results import Failure

from .context import ExecutionContext
from .result_limits import refusal_bytes

READS_TOO_LARGE: Final = Failure(
    "too_large",
    f"a transaction that writes returns at most {RESULT_BYTES_MAX} bytes of elements: nothing was "
    "changed; read fewer at once",
)


def read_too_much(context: ExecutionContext, ops: Sequence[Part]) -> bool:
    """Return whether the collection reads in ``ops`` would return too many bytes.

    A request that writes may return ``RESULT_BYTES_MAX`` bytes of elements. For a request that only
    reads, the result is False.
    """
    if context.is_query or CollectionRead not in map(type, ops):
        return False
    reads = []
    for op in with_progress(ops):
        if type(op) is not CollectionRead:
            continue
        record = context.view.get(op.key)
        value = None if record is None else record.value
        if isinstance(value, Collection) and op.collection_type in {None, value.type}:
            reads.append((op, value))
    remaining = RESULT_BYTES_MAX - context.element_bytes
    if sum(value.size + 2 * ITEM_BYTES * value.length for _, value in reads) < remaining:
        return False  # Even the entire collections would fit.
    for op, value in reads:
        if remaining <= 0:
            return True
        try:
            _, outcome = execute(op.collection_type, value, op.action, remaining, context.now_ms)
        except RefusedActionError as refused:
            remaining -= refusal_bytes(op, refused.code)
            continue  # A refused read returns no elements.
        remaining -= result_bytes(outcome)
        if outcome.more:
            return True
    return False
