"""Reduces the writes to a scratch copy to the fewest operations with the same effect."""

from collections.abc import Callable, Container
from typing import Final

from msgspec.structs import replace

from raftcache.client.raw import Operation, Result
from raftcache.gateway.redis.commands.effects import keys_of, takes_new_entries, without
from raftcache.limits import TTL_MS_MAX
from raftcache.store.collections.actions import (
    AutoClaim,
    Claim,
    Find,
    Ranks,
    RemoveEqual,
    RemoveRange,
)

FINAL_VALUE_BYTES: Final = 256
"""The maximum length of a final value that is sent instead of the writes that produced it."""
REWRITE_BYTES: Final = 4_096
"""A final value may be this much longer for each write that it saves.

A node copies the whole string for each write, however few bytes the write changes.
"""

_SHORT_LIST: Final = 256
"""A list of up to this many elements is cheap for a node to search again."""
_DECIDED: Final = ("only", "prev")
"""Fields that the commit omits, because a time comparison could give a different result by then."""
_OF_VALUES: Final = frozenset({"set", "incr", "incr_float", "append"})


def without_decisions(write: Operation) -> Operation:
    """Prepare a write for the commit, after it has succeeded on the scratch copy.

    The options ``only`` and ``prev`` are removed, and a pop returns no elements.
    """
    if write.keys().isdisjoint(_DECIDED):
        return write | {"quiet": True} if write["op"] == "collection" else write
    return without(write, *_DECIDED)


def is_idle_poll(operation: Operation, result: Result) -> bool:
    """Return whether a consumer has found no entry, so that there is nothing to commit."""
    return result.get("count") == 0 and (
        takes_new_entries(operation) or type(operation.get("action")) is AutoClaim
    )


def as_unconditional_claim(action: Claim | AutoClaim, result: Result) -> Claim:
    """Return a claim of exactly the entries in a result. More entries are idle at the commit."""
    ids = [*(result.get("members") or ()), *(result.get("deleted") or ())]
    if isinstance(action, Claim):
        return replace(action, members=ids, min_idle_ms=0)
    return Claim(action.group, action.consumer, ids, just_ids=action.just_ids)


def as_removal_by_rank(
    removal: Operation, length: int, execute: Callable[[Operation], Result]
) -> Operation:
    """Convert an ``LREM`` to a removal by rank, so that the nodes need not search a long list.

    The rank stays valid, because a commit requires that the list has not changed. With several
    matches, it returns the ``LREM`` itself.
    """
    if length <= _SHORT_LIST:
        return removal
    action = removal["action"]
    assert isinstance(action, RemoveEqual), "the operation belongs to LREM"
    search = Find(action.element, action.reverse, limit=1 if action.limit == 1 else 2)
    ranks = execute(removal | {"op": "collection_read", "action": search})["numbers"]
    if len(ranks) > 1:
        return removal
    rank = ranks[0] if ranks else length
    return removal | {"action": RemoveRange(Ranks(rank, rank))}


def merged(
    writes: list[Operation], value_of: Callable[[bytes], bytes | None], absent: Container[bytes]
) -> list[Operation]:
    """Return the writes. If a key ends as a short string, one ``set`` replaces all its writes.

    The ``set`` takes the position of the key's first write. Keys in multi-key operations keep their
    writes. The ``absent`` keys do not exist before the first write.
    """
    by_key: dict[bytes, list[Operation]] = {}
    kept: set[bytes] = set()
    for write in writes:
        by_key.setdefault(write["key"], []).append(write)
        if "target" in write or "others" in write:
            kept.update(keys_of([write]))
    finals: dict[bytes, list[Operation]] = {}
    for key, own in by_key.items():
        value = None if key in kept else value_of(key)
        if value is not None and len(value) <= _final_bytes_max(own):
            finals[key] = _final_writes(key, value, own, is_new=key in absent)
    result: list[Operation] = []
    for write in writes:
        if (final := finals.get(write["key"])) is None:
            result.append(write)
        else:
            result += final
            final.clear()
    return result


def with_absolute_expiries_last(
    writes: list[Operation], unix_ms_of: Callable[[bytes], int | None]
) -> list[Operation]:
    """Return the writes, with each future absolute expiry time after all other uses of its key.

    If such a time passes before the commit, the leader deletes the key instead. A later write of
    the script must not find the key missing, or create it again without an expiry time. Until the
    end of the commit, the key therefore has only a relative time to live.
    """
    if not any("unix_ms" in write for write in writes):
        return writes
    last_uses = {key: write for write in writes for key in keys_of([write])}
    result: list[Operation] = []
    postponed: dict[bytes, Operation] = {}
    for write in writes:
        key = write["key"]
        if "unix_ms" in write and (write["ttl_ms"] or 0) > 0 and last_uses[key] is not write:
            postponed[key] = without(write, "if_ttl")
            result.append(without(write, "unix_ms"))
            continue
        if write["op"] == "copy" and key in postponed:
            postponed[write["target"]] = postponed[key] | {"key": write["target"]}
        result.append(write)
    final = [write for key, write in postponed.items() if unix_ms_of(key) == write["unix_ms"]]
    return result + final


def _final_bytes_max(writes: list[Operation]) -> int:
    """Return the length up to which a final value is cheaper than these writes to its key."""
    saved_writes = sum(write["op"] in _OF_VALUES for write in writes) - 1
    return FINAL_VALUE_BYTES + REWRITE_BYTES * max(saved_writes, 0)


def _final_writes(
    key: bytes, value: bytes, writes: list[Operation], *, is_new: bool
) -> list[Operation]:
    """Replace the writes to a string with operations that set its final value and expiry time."""
    lifetime: Operation = {} if is_new else {"keep_ttl": True}
    deadline = None
    has_new_value = False
    for write in writes:
        name = write["op"]
        has_new_value = has_new_value or name in _OF_VALUES
        if name == "set_deadline" and (write["ttl_ms"] is None or write["ttl_ms"] > 0):
            deadline = write
        elif name not in _OF_VALUES or (name == "set" and not write.get("keep_ttl")):
            lifetime = {"ttl_ms": write["ttl_ms"]} if name == "set" and "ttl_ms" in write else {}
            deadline = None
    final: Operation = {"op": "set", "key": key, "value": value}
    if not has_new_value:
        return list(writes)
    if deadline is None:
        return [final | lifetime]
    deadline = without(deadline, "if_ttl")
    is_plain = "unix_ms" not in deadline and 0 < (deadline["ttl_ms"] or 0) <= TTL_MS_MAX
    if is_plain and "keep_ttl" not in lifetime:
        return [final | {"ttl_ms": deadline["ttl_ms"]}]
    return [final | lifetime, deadline]
