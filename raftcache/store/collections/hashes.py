"""Changes hashes, and sets, which are stored as hashes with empty values."""

import re
from typing import Final

from raftcache.limits import INT64_MAX, INT64_MIN
from raftcache.store import long_double

from .actions import Increment, Put
from .outcome import Outcome, Unmet
from .sorted_tree import look_up, updated, value_of, with_value
from .values import Collection

_INTEGER: Final = re.compile(rb"0|-?[1-9][0-9]{0,18}")


def put(collection: Collection, action: Put) -> tuple[Collection, Outcome]:
    """Add members, or store the values of fields. Storing an equal value counts as a change."""
    if collection.type == "set":
        values = dict.fromkeys(action.members, b"")
    else:
        values = dict(zip(action.members, action.values, strict=True))

    def decide(member: bytes, old: bytes | None) -> bytes:
        return old if action.only_new and old is not None else values[member]

    root = updated(collection.root, sorted(values), decide)
    if root is collection.root and (action.only_new or collection.type == "set"):
        return collection, collection.outcome()
    after = Collection(collection.type, root)
    return after, after.outcome(after.length - collection.length)


def increment(collection: Collection, action: Increment) -> tuple[Collection, Outcome]:
    """Add to the number in a field; a missing field counts as 0."""
    old = value_of(collection.root, action.member)
    total = _sum(b"0" if old is None else old, action.by)
    if not isinstance(total, bytes):
        return collection, collection.outcome(unmet=total)
    root, _ = with_value(collection.root, action.member, total)
    after = Collection(collection.type, root)
    return after, after.outcome(int(old is None), values=[total])


def sum_bytes_max(collection: Collection | None, member: bytes, by: bytes) -> int:
    """Return the maximum length of a float sum. A short input like ``1e4900`` gives a long sum."""
    found = look_up(None if collection is None else collection.root, [member])
    return max(map(long_double.sum_bytes_max, [by, *[value for _, _, value in found]]))


def _sum(text: bytes, by: int | bytes) -> bytes | Unmet:
    if isinstance(by, int):
        if not _INTEGER.fullmatch(text) or not INT64_MIN <= int(text) <= INT64_MAX:
            return "not_a_number"
        total = int(text) + by
        return b"%d" % total if INT64_MIN <= total <= INT64_MAX else "overflow"
    number = long_double.parse(text)
    other = long_double.parse(by)
    if number is None or other is None:
        return "not_a_number"
    return long_double.add(number, other) or "overflow"
