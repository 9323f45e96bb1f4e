"""Measures what a write adds to the keys that can't be evicted.

What counts is the time to live that a key has after the whole write, so ``SET`` followed by
``EXPIRE`` in one transaction is a write of a key that expires. Conditions are assumed to hold.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Literal, TypeAlias

from raftcache.common.process.progress import with_progress
from raftcache.node.context import NodeContext
from raftcache.operations import PINNED_SUFFIX
from raftcache.store.model.commands import (
    ClaimJob,
    Copy,
    Delete,
    Expire,
    Fenced,
    IdempotentCommand,
    IncrExpiring,
    Part,
    Set,
    SetDeadline,
    SetExpiring,
    SetWithOptions,
    Txn,
)
from raftcache.store.model.records import Record

from .staged_keys import StagedKeys

Lifetime: TypeAlias = Literal["unlimited", "expiring", "bound"] | None
"""None means that the key does not exist."""


def unevictable_growth(command: Part, node: NodeContext, more_growth: int = 0) -> int:
    """Return the part of a write's growth that goes to keys which can't be evicted afterwards.

    ``more_growth`` is what its copies and appends need because earlier writes change their keys.
    """
    while isinstance(command, (IdempotentCommand, Fenced)):
        command = command.op
    branches = [command.then, command.otherwise] if type(command) is Txn else [[command]]
    return max([_growth_of_branch(branch, node, more_growth) for branch in branches])


def stages_unevictable_key(staged: StagedKeys, node: NodeContext) -> bool:
    """Return whether a large transaction writes a key that can't be evicted afterwards."""
    transaction = staged.transaction
    state = (len(transaction.staged), sum(transaction.growth.values()))
    if staged.has_unevictable[0] != state:  # Each step that reserves memory asks again.
        records = with_progress(list(transaction.staged.items()))
        found = any(_is_unevictable(key, _lifetime_of(record), node) for key, record in records)
        staged.has_unevictable = state, found
    return staged.has_unevictable[1]


def _growth_of_branch(branch: Sequence[Part], node: NodeContext, more_growth: int) -> int:
    store = node.store
    growth: Counter[bytes] = Counter()
    lifetimes: dict[bytes, Lifetime] = {}
    for op in _operations(branch):
        key = getattr(op, "target", getattr(op, "key", b""))
        source = op.key if type(op) is Copy else key
        before = lifetimes[source] if source in lifetimes else _lifetime_of(store.find(source))
        lifetimes[key] = _lifetime_after(op, before)
        if op.stores_values():
            growth[key] += max(0, op.growth(store))
    sizes = [size for key, size in growth.items() if _is_unevictable(key, lifetimes[key], node)]
    return sum(sizes) + more_growth if sizes else 0


def _operations(commands: Sequence[Part]) -> Iterator[Part]:
    """Yield the innermost parts of commands, in order."""
    for command in with_progress(commands):
        yield from _operations(parts) if (parts := command.parts()) else (command,)


def _is_unevictable(key: bytes, lifetime: Lifetime, node: NodeContext) -> bool:
    if lifetime is None:
        return False
    if lifetime == "bound" or key.startswith(node.limits.protected_prefixes):
        return True
    is_volatile = node.limits.eviction.startswith("volatile")
    return lifetime == "unlimited" and (is_volatile or key.endswith(PINNED_SUFFIX))


def _lifetime_of(record: Record | None) -> Lifetime:
    if record is None:
        return None
    return "bound" if record.session else "expiring" if record.deadline_ms else "unlimited"


def _lifetime_after(op: Part, before: Lifetime) -> Lifetime:
    """Return the lifetime of the key that an operation writes."""
    if type(op) is Delete:
        return None
    if type(op) is ClaimJob or (type(op) is SetWithOptions and op.session is not None):
        return "bound"
    sets_deadline = type(op) in {Expire, SetDeadline} and before in {"unlimited", "expiring"}
    if sets_deadline or type(op) in {Set, SetExpiring, SetWithOptions}:
        return "unlimited" if getattr(op, "ttl_ms", None) is None else "expiring"
    if before is None and op.stores_values():
        return "expiring" if type(op) is IncrExpiring else "unlimited"
    return before
