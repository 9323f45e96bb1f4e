"""Finds the operations of a group that change the same collections repeatedly.

These operations are executed on ``StagedRevisions``, so that only the last record of each key is
packed, digested and stored. The results and the state are the same with and without staging, so
these rules are not part of any command version.
"""

from collections.abc import Sequence
from itertools import groupby
from typing import Final

from raftcache.operations import PINNED_SUFFIX
from raftcache.store.model import commands

REPEATS_MIN: Final = 3
"""Staging must save at least this many records to make up for its fixed cost."""
_OPERATIONS_PER_REPEAT_MAX: Final = 3
"""Staging this many operations costs about as much as storing one record of a collection."""

_ON_ONE_RECORD: Final = frozenset(
    {
        commands.CollectionWrite,
        commands.CollectionRead,
        commands.Set,
        commands.SetExpiring,
        commands.SetDeadline,
        commands.IncrStrictly,
        commands.Delete,
        commands.Get,
        commands.Stat,
    }
)
"""Common operations that depend only on the record of their ``key``, and change nothing else."""


def split_for_staging(ops: Sequence[commands.Part]) -> list[tuple[Sequence[commands.Part], bool]]:
    """Split operations into consecutive runs, and return pairs of (run, should be staged)."""
    kinds = set(map(type, ops))
    if commands.CollectionWrite not in kinds:
        return [(ops, False)]
    if kinds <= _ON_ONE_RECORD:
        return [(ops, _should_stage(ops))]
    parts = [list(part) for _, part in groupby(ops, lambda op: type(op) in _ON_ONE_RECORD)]
    return [(part, _should_stage(part)) for part in parts]


def _should_stage(ops: Sequence[commands.Part]) -> bool:
    keys = [op.key for op in ops if type(op) is commands.CollectionWrite]
    repeats = len(keys) - len(set(keys))
    if repeats < REPEATS_MIN or len(ops) > repeats * _OPERATIONS_PER_REPEAT_MAX:
        return False
    # The job index must see a pinned key even if the key is created and removed again.
    return not any(key.endswith(PINNED_SUFFIX) for key in {getattr(op, "key", b"") for op in ops})
