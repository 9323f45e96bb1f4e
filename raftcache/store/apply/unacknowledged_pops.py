"""Stores popped elements until the pop is acknowledged, and requeues them if it is not.

The elements are stored in an ephemeral key under ``HELD_PREFIX``, which belongs to the session of
the pop. Deleting that key acknowledges the pop. The elements are requeued on request, or when the
session ends.

An element that its client has pushed back is not requeued, or its key would have it twice. But such
a push looks like a new job with equal bytes, so it counts only if the pop was delivered. A gateway
records the delivery by giving the ephemeral key a deadline, which also works in a full cache.

These rules are part of command version 7, and pushing back is part of version 11.
"""

from collections.abc import Sequence
from itertools import compress
from typing import Final

import msgspec

from raftcache.common.process.progress import report_progress, with_progress
from raftcache.operations import HELD_PREFIX
from raftcache.store.collections.actions import Push, PutScores, Replace, WriteAction
from raftcache.store.collections.execute import execute
from raftcache.store.collections.values import Collection
from raftcache.store.model.records import Record, Span, prefix_end
from raftcache.store.state.held_pops import Origin, elements_of, origin_of
from raftcache.store.state.keyspace import Keyspace

from .context import ExecutionContext, StagedChanges
from .writes import replace_value

PUSH_BACK_VERSION: Final = 11
_UNACKNOWLEDGED: Final = Span(HELD_PREFIX, prefix_end(HELD_PREFIX))
_encode: Final = msgspec.msgpack.Encoder().encode


def unacknowledged_list(origin: Origin, elements: list[bytes]) -> Collection:
    """Return the list that stores the origin and the elements of an unacknowledged pop."""
    described, _ = execute("list", None, Push([_encode(origin)]))
    popped, _ = execute("list", described, Push(elements))
    assert popped is not None, "elements were added"
    return popped


def note_pushes(context: ExecutionContext, key: bytes, elements: Sequence[bytes]) -> None:
    """For each element that was added to ``key``, flag it in the oldest pop that holds it."""
    index = context.keyspace.table.held_pops
    if not index or context.keyspace.command_version < PUSH_BACK_VERSION:
        return
    for element in with_progress(elements):
        for _, held_key in index.find(key, element):
            if _flag(context, held_key, key, element):
                break


def _flag(context: ExecutionContext, held_key: bytes, source: bytes, element: bytes) -> bool:
    """Flag one element of a pop as pushed back. Return False if it has no such element left."""
    popped = context.view.get(held_key)
    if popped is None or not isinstance(popped.value, Collection):
        return False
    # The index lacks staged changes. Each version sets one flag, so this quickly skips such pops.
    if popped.key_version >= popped.value.length:
        return False
    if (origin := origin_of(popped)) is None or origin.key != source:
        return False
    elements = elements_of(popped)
    flags = origin.pushed_back(len(elements))
    candidates = list(zip(elements, flags, strict=True))
    if (element, False) not in candidates:
        return False
    flags[candidates.index((element, False))] = True
    origin = msgspec.structs.replace(origin, drop=flags)
    after, _ = execute("list", popped.value, Replace(0, _encode(origin)))
    assert after is not None, "an element was replaced"
    replace_value(context, held_key, after, popped)
    return True


def requeue(view: Keyspace | StagedChanges, popped: Record) -> int:
    """Requeue the elements of a pop and return their number. The caller removes the pop's key.

    The elements are dropped if their original key now has a different type, or would have expired.
    So are delivered elements that were pushed back.
    """
    origin = origin_of(popped)
    if origin is None:
        return 0
    before = view.get(origin.key)
    present = None if before is None else before.value
    if present is not None and not (
        isinstance(present, Collection) and present.type == origin.type
    ):
        return 0
    if before is None and 0 < origin.deadline_ms <= view.time_ms:
        return 0
    elements = elements_of(popped)
    is_delivered = bool(popped.deadline_ms)
    returns = [not (is_delivered and flag) for flag in origin.pushed_back(len(elements))]
    elements = list(compress(elements, returns))
    if not elements:
        return 0
    action: WriteAction = Push(elements[::-1], left=not origin.last)
    if origin.type == "zset":
        action = PutScores(elements, list(compress(origin.scores, returns)), only="new")
    after, _ = execute(origin.type, present, action)
    if after is not None and after is not present:
        lifetime = before or origin
        view.put(origin.key, after, before, lifetime.deadline_ms, ttl_ms=lifetime.ttl_ms)
        if present is not None:
            view.count_edit(origin.key, present, after)
    report_progress()
    return len(elements)


def requeue_all(keyspace: Keyspace, keys: list[bytes]) -> None:
    """Requeue the unacknowledged pops among the keys of an ended session, newest first."""
    records = [keyspace.get(key) for key in with_progress(keys) if key.startswith(HELD_PREFIX)]
    for popped in sorted(filter(None, records), key=lambda record: record.create_rev, reverse=True):
        origin = origin_of(popped)
        if origin is not None and origin.drop is not True:
            requeue(keyspace, popped)


def drop_unacknowledged(view: Keyspace | StagedChanges, span: Span) -> None:
    """Discard the unacknowledged pops whose elements came from keys in ``span``."""
    dropped = [
        (key, popped)
        for key, popped in with_progress(list(view.scan(_UNACKNOWLEDGED, {})))
        if (origin := origin_of(popped)) is not None and origin.key in span
    ]
    if dropped:
        view.remove_all(dropped)
