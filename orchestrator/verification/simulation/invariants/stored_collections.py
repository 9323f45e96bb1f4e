"""Reads a node's collection from its pages, and checks the totals of its trees."""

from struct import unpack
from typing import Any

from raftcache.store.collections import pages
from raftcache.store.collections.consumer_groups import records
from raftcache.store.collections.tree import leaves_of
from raftcache.store.collections.values import (
    COLLECTION_BYTES,
    NO_REMOVALS,
    REMOVALS_BYTES,
    Collection,
)

from .model_collections import ModelCollection
from .model_groups import ModelGroup, ModelPending


def as_model(value: Any) -> Any:
    """Return the value of a record in the format of the model."""
    if not isinstance(value, Collection):
        return value
    roots = (value.root, value.by_score, value.groups)
    trees: list[list[Any]] = [list(leaves_of(root)) for root in roots]
    items, by_score, of_groups = (
        [i for page in tree for i in pages.items_of(page.data)] for tree in trees
    )
    size = sum(len(p.data) + len(p.first) + pages.PAGE_BYTES for tree in trees for p in tree)
    size += COLLECTION_BYTES + (REMOVALS_BYTES if value.removals and not items else 0)
    assert value.size == size, f"a {value.type} counts as {value.size} bytes, and has {size}"
    elements: list[tuple[bytes, Any]]
    if value.type in {"list", "set"}:
        elements = [(member, None) for member in items[:: value.width]]
    else:
        elements = list(zip(items[::2], items[1::2], strict=True))
    if value.type == "zset":
        members = [key[8:] for key in by_score[::2]]
        assert sorted(members) == items[::2], f"the two orders differ: {members}, {items[::2]}"
        scores = dict(elements)
        elements = [(member, *unpack(">d", scores[member])) for member in members]
    assert value.length == len(elements), f"the length is {value.length}, not that of {elements}"
    removals = value.removals or NO_REMOVALS
    groups = _groups_in(dict(zip(of_groups[::2], of_groups[1::2], strict=True)))
    return ModelCollection(
        value.type, tuple(elements), value.last_id, removals.count, removals.max_deleted_id, groups
    )


def _groups_in(tree: dict[bytes, bytes]) -> tuple[tuple[bytes, ModelGroup], ...]:
    """Return the consumer groups in a tree, and check that it has no other keys."""
    stored = _take(tree, records.GROUP)
    groups = tuple((name, _take_group(tree, name, value)) for name, value in stored.items())
    assert not tree, f"keys belong to no consumer group or no consumer: {list(tree)}"
    return groups


def _take_group(tree: dict[bytes, bytes], name: bytes, value: bytes) -> ModelGroup:
    """Remove the keys of a group from a tree, and check its counts and its index."""
    stored = records.decode_group(value)
    group = ModelGroup(stored.last_id, stored.entries_read)
    for entry_id, data in _take(tree, records.pending_prefix(name)).items():
        entry = records.decode_pending(data)
        group.pending[entry_id] = ModelPending(entry.consumer, entry.delivered_ms, entry.deliveries)
    for owner, data in _take(tree, records.CONSUMER + records.with_length(name)).items():
        consumer = records.decode_consumer(data)
        group.consumers[owner] = consumer.seen_ms
        indexed = list(_take(tree, records.pending_prefix(name, owner)))
        assert indexed == group.ids_of(owner), f"the index of {owner!r} is {indexed} in {group}"
        assert consumer.pending == len(indexed), f"{consumer} has the pending entries {indexed}"
    counts = (len(group.consumers), len(group.pending))
    assert (stored.consumers, stored.pending) == counts, f"{stored} has the counts {counts}"
    return group


def _take(tree: dict[bytes, bytes], prefix: bytes) -> dict[bytes, bytes]:
    """Remove the keys with a prefix, and return them without the prefix."""
    return {key.removeprefix(prefix): tree.pop(key) for key in list(tree) if key.startswith(prefix)}
