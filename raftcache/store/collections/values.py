"""A collection: its type and its trees.

A list is one tree of elements. A hash, a set and a stream are each one sorted tree of keys and
values; in a set, the values are empty. A sorted set has two trees: the first maps members to
scores, and the second is ordered by score. A stream has a further tree for its consumer groups.
"""

from collections.abc import Iterator, Sequence
from typing import Any, Final, cast

import msgspec

from raftcache.checksum import crc32

from .actions import COLLECTION_TYPES, CollectionType
from .outcome import Outcome, StreamOutcome
from .pages import Page, Width
from .tree import Node, leaves_of, tree_of, unshared_bytes

COLLECTION_BYTES: Final = 48
"""The memory of a collection besides its pages."""
REMOVALS_BYTES: Final = 32
"""The memory of an empty stream's counters. Otherwise, the overhead of a page covers them."""
TREE_COUNT: Final = 3
NO_ID: Final = bytes(16)
"""The ID 0-0, which is lower than the ID of any entry."""


class Removals(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """How many entries a stream has lost since command version 9, and the highest deleted ID."""

    count: int
    max_deleted_id: bytes


NO_REMOVALS: Final = Removals(0, NO_ID)


class Collection(msgspec.Struct, frozen=True, gc=False):
    """The value of a key. Only a stream can be empty, and has the fields from ``last_id`` on."""

    type: CollectionType
    root: Node | None = None
    by_score: Node | None = None
    last_id: bytes | None = None
    groups: Node | None = None
    removals: Removals | None = None

    def __len__(self) -> int:
        """Return the memory usage in bytes, so that ``len`` works as it does for a string value."""
        root, second = self.root, self.by_score or self.groups
        size = COLLECTION_BYTES if second is None else COLLECTION_BYTES + second.size
        if root is None:
            return size if self.removals is None else size + REMOVALS_BYTES
        return size + root.size

    @property
    def length(self) -> int:
        """The number of elements."""
        return 0 if self.root is None else self.root.count

    @property
    def exists(self) -> bool:
        """Whether the key exists. As in Redis, empty collections are deleted, except streams."""
        return self.root is not None or self.last_id is not None

    @property
    def width(self) -> Width:
        """The number of items that each element has in a page."""
        return width_of(self.type)

    @property
    def trees(self) -> tuple[Node, ...]:
        """The roots of its trees."""
        second = self.by_score or self.groups
        if self.root is None:
            return () if second is None else (second,)
        return (self.root,) if second is None else (self.root, second)

    @property
    def numbered_trees(self) -> tuple[Node | None, ...]:
        """The roots at the positions by which snapshots and partial copies name the trees."""
        return self.trees if self.groups is None else (self.root, None, self.groups)

    @property
    def size(self) -> int:
        """The memory usage of the collection, in bytes."""
        return len(self)

    @property
    def digest(self) -> int:
        """A 64-bit checksum of the contents, which is the same on all nodes."""
        digest = crc32(self.last_id or b"", crc32(self.type.encode()))
        if self.removals is not None:
            digest = crc32(msgspec.msgpack.encode(self.removals), digest)
        for root in self.trees:
            digest += root.digest
        return digest

    def with_root(self, root: Node | None) -> "Collection":
        """Return a collection with only the elements in ``root``, or self if that is its root."""
        if root is self.root:
            return self
        return Collection(self.type, root, None, self.last_id, self.groups, self.removals)

    def with_groups(self, groups: Node | None) -> "Collection":
        """Return a stream with this tree of consumer groups, or self if that tree is unchanged."""
        if groups is self.groups:
            return self
        return Collection(self.type, self.root, None, self.last_id, groups, self.removals)

    def outcome(self, count: int = 0, **fields: Any) -> Outcome:
        """Return the outcome of an action that results in this collection."""
        return Outcome(self.length, self.type, count, last_id=self.last_id, **fields)

    def stream_outcome(self, count: int = 0, **fields: Any) -> StreamOutcome:
        """Like :meth:`outcome`, with the further fields of an action on consumer groups."""
        return StreamOutcome(self.length, self.type, count, last_id=self.last_id, **fields)


EMPTY: Final = {name: Collection(name) for name in COLLECTION_TYPES}
"""What actions see in place of a missing key."""


def width_of(collection_type: CollectionType) -> Width:
    """Return the number of items that each element of this type has in a page."""
    return 1 if collection_type == "list" else 2


def pages_of(collection: Collection) -> list[Iterator[Page]]:
    """Return the pages of each tree of a complete collection, in order."""
    return [cast("Iterator[Page]", leaves_of(root)) for root in collection.numbered_trees]


def replaced_bytes(before: Collection, after: Collection) -> int:
    """Return the size of the pages that an action has rewritten or removed.

    The size is the same on all nodes only if ``after`` is the result of one action on ``before``:
    other collections share pages on one node, but not on a node that has loaded a snapshot.
    """
    return (
        unshared_bytes(before.root, after.root)
        + unshared_bytes(before.by_score, after.by_score)
        + unshared_bytes(before.groups, after.groups)
    )


def from_pages(
    collection_type: CollectionType,
    trees: Sequence[Sequence[Node]],
    last_id: bytes | None = None,
    removals: Removals | None = None,
) -> Collection:
    """Return the collection whose trees have these leaves."""
    roots = [*map(tree_of, trees), *[None] * TREE_COUNT]
    return Collection(EMPTY[collection_type].type, roots[0], roots[1], last_id, roots[2], removals)
