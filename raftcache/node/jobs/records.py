"""What the patterns of job libraries need to know about a stored key."""

from typing import Final

from raftcache.store.collections.pages import items_of
from raftcache.store.collections.tree import page_at_rank
from raftcache.store.collections.values import Collection
from raftcache.store.model.records import Record

_ELEMENT_BYTES: Final = 2_048
"""How much of each end of an element is examined."""


def type_of(record: Record) -> str:
    """Return the type of a key, as Redis calls it."""
    return record.value.type if isinstance(record.value, Collection) else "string"


def element_of(record: Record) -> bytes:
    """Return the ends of the first element of a list, a set or a sorted set, or else nothing.

    For a hash, the names of its first fields count as that element.
    """
    value = record.value
    if not isinstance(value, Collection) or value.type == "stream" or value.root is None:
        return b""
    _, page, _ = page_at_rank(value.root, 0)
    items = items_of(page.data)
    element = b" ".join(items[::2]) if value.type == "hash" else items[0]
    if len(element) > 2 * _ELEMENT_BYTES:
        return element[:_ELEMENT_BYTES] + element[-_ELEMENT_BYTES:]
    return element
