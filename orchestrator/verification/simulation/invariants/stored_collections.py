"""Reads a node's collection from its pages, and checks the totals of its trees."""

from struct import unpack
from typing import Any

from raftcache.store.collections import pages
from raftcache.store.collections.tree import leaves_of
from raftcache.store.collections.values import COLLECTION_BYTES, Collection

from .model_collections import ModelCollection


def as_model(value: Any) -> Any:
    """Return the value of a record in the format of the model."""
    if not isinstance(value, Collection):
        return value
    trees: list[list[Any]] = [[*leaves_of(root)] for root in (value.root, value.by_score)]
    items, by_score = ([i for page in tree for i in pages.items_of(page.data)] for tree in trees)
    size = sum(len(p.data) + len(p.first) + pages.PAGE_BYTES for tree in trees for p in tree)
    size += COLLECTION_BYTES
    assert value.size == size, f"a {value.type} counts as {value.size} bytes, and has {size}"
    elements: list[tuple[bytes, Any]]
    if value.type in {"list", "set"}:
        elements = [(member, None) for member in items[:: value.width]]
    else:
        elements = [*zip(items[::2], items[1::2], strict=True)]
    if value.type == "zset":
        members = [key[8:] for key in by_score[::2]]
        assert sorted(members) == items[::2], f"the two orders differ: {members}, {items[::2]}"
        scores = dict(elements)
        elements = [(member, *unpack(">d", scores[member])) for member in members]
    assert value.length == len(elements), f"the length is {value.length}, not that of {elements}"
    return ModelCollection(value.type, tuple(elements), value.last_id)
