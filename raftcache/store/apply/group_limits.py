"""Detects an operation of a nested group that exceeds a limit; part of command version 8.

As in a Redis transaction, a failed operation normally does not stop a group. But Redis clients do
not expect failures from our limits. If a transaction reads a list and then deletes it, and only the
read fails, the elements are lost. A nested group therefore fails as a whole if any of its
operations exceeds a limit.
"""

from collections.abc import Sequence
from typing import Final

from raftcache.limits import RANGE_LIMIT_MAX
from raftcache.store.collections.actions import ELEMENTS_MAX, RemoveRange
from raftcache.store.model.commands import (
    READS,
    CollectionPop,
    CollectionWrite,
    Flush,
    Group,
    Mark,
    Part,
    Range,
    RejectedOperation,
    SetWithOptions,
)
from raftcache.store.model.results import CollectionResult, Failure, RangeResult, SingleResult
from raftcache.store.state.keyspace import Keyspace

ALL_OR_NOTHING_VERSION: Final = 8

TOO_MANY_REMOVALS: Final = Failure(
    "too_large",
    f"the pops and range removals of one group may do the work of removing {ELEMENTS_MAX} members "
    "of a sorted set: nothing was changed; remove fewer at once",
)

_UNSTAGED: Final = frozenset({Mark, Flush, SetWithOptions})
_TO_INSPECT: Final = _UNSTAGED | {Group, CollectionPop}


def is_all_or_nothing(keyspace: Keyspace, group: Group) -> bool:
    """Return whether a nested group must be rolled back if an operation exceeds a limit.

    This concerns a group inside a request that writes, such as one client's ``MULTI`` inside a
    gateway's request. A rollback requires command version 8, and operations that can be staged.
    """
    return keyspace.command_version >= ALL_OR_NOTHING_VERSION and can_all_be_staged(group.ops)


def can_all_be_staged(ops: Sequence[Part]) -> bool:
    """Return whether the changes of these operations can be buffered, and discarded if needed.

    That is possible if they change only the records of keys, and involve no WATCH tokens, flushes
    or sessions.
    """
    return _TO_INSPECT.isdisjoint(map(type, ops)) or all(map(_can_be_staged, ops))


def _can_be_staged(op: Part) -> bool:
    if type(op) is Group:
        return can_all_be_staged(op.ops)
    return op.hold is None if type(op) is CollectionPop else type(op) not in _UNSTAGED


def exceeded_limit(op: Part, result: SingleResult) -> str | None:
    """Return a message if a limit has refused an operation or truncated its result."""
    if type(result) is CollectionResult:
        action = op.action if result.outcome.more and isinstance(op, CollectionWrite) else None
        if type(action) is RemoveRange and action.limit is None:
            return (
                f"one operation removes at most {ELEMENTS_MAX} members of a sorted set: nothing "
                "was changed; remove a smaller range"
            )
    elif type(result) is Failure:
        if result.error == "too_large":
            is_read = type(op) in READS or type(op) is RejectedOperation
            return f"{result.message}; nothing was changed" if is_read else result.message
    elif isinstance(result, RangeResult) and isinstance(op, Range):
        if result.more and op.limit == RANGE_LIMIT_MAX:  # The maximum limit means "all keys".
            return (
                f"one operation lists at most {RANGE_LIMIT_MAX} keys, and 1 MiB of them: nothing "
                "was changed; scan the keys in smaller pages"
            )
    elif getattr(result, "prev_omitted", False):
        return "the previous values exceed the 4 MiB of a reply: nothing was changed; read fewer"
    return None
