"""A collection: its type and its trees.

A list is one tree of elements. A hash, a set and a stream are each one sorted tree of keys and
values; in a set, the values are empty. A sorted set has two trees: the first maps members to
scores, and the second is ordered by score.
"""

from collections.abc import Iterator, Sequence
from typing import Any, Final, cast

import msgspec

from ...checksum import crc32
from .actions import COLLECTION_TYPES, CollectionType
from .outcome import Outcome
from .pages import Page, Width
from .tree import Node, leaves_of, tree_of, unshared_bytes

COLLECTION_BYTES: Final = 48
"""The memory of a collection besides its pages."""


class Collection(msgspec.Struct, frozen=True, gc=False):
    """The value of a key. Only a stream has a ``last_id``, and only a stream can be empty."""

    type: CollectionType
    root: Node | None = None
    by_score: Node | None = None
    last_id: bytes | None = None

    def __len__(self) -> int:
        """Return the memory usage in bytes, so that ``len`` works as it does for a string value."""
        root, by_score = self.root, self.by_score
        if root is None:
            return COLLECTION_BYTES
        return COLLECTION_BYTES + root.size + (0 if by_score is None else by_score.size)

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
        if self.root is None:
            return ()
        return (self.root,) if self.by_score is None else (self.root, self.by_score)

    @property
    def size(self) -> int:
        """The memory usage of the collection, in bytes."""
        return len(self)

    @property
    def digest(self) -> int:
        """A 64-bit checksum of the contents, which is the same on all nodes."""
        digest = crc32(self.last_id or b"", crc32(self.type.encode()))
        for root in self.trees:
            digest += root.digest
        return digest

    def with_root(self, root: Node | None) -> "Collection":
        """Return a collection with ``root`` as its only tree, or self if the root is unchanged."""
        return self if root is self.root else Collection(self.type, root, None, self.last_id)

    def outcome(self, count: int = 0, **fields: Any) -> Outcome:
        """Return the outcome of an action that results in this collection."""
        return Outcome(self.length, self.type, count, last_id=self.last_id, **fields)


EMPTY: Final = {name: Collection(name) for name in COLLECTION_TYPES}
"""What actions see in place of a missing key."""


def width_of(collection_type: CollectionType) -> Width:
    """Return the number of items that each element of this type has in a page."""
    return 1 if collection_type == "list" else 2


def pages_of(collection: Collection) -> list[Iterator[Page]]:
    """Return the pages of each tree of a complete collection, in order."""
    return [cast("Iterator[Page]", leaves_of(root)) for root in collection.trees]


def replaced_bytes(before: Collection, after: Collection) -> int:
    """Return the size of the pages that an action has rewritten or removed.

    ``after`` must be the result of one action on ``before``. Only then is the size the same on all
    nodes: other collections share pages on one node, but not on a node that has loaded a snapshot.
    """
    return unshared_bytes(before.root, after.root) + unshared_bytes(before.by_score, after.by_score)


def from_pages(
    collection_type: CollectionType, trees: Sequence[Sequence[Node]], last_id: bytes | None = None
) -> Collection:
    """Return the collection whose trees have these leaves."""
    roots = [*map(tree_of, trees), None, None]
    return Collection(EMPTY[collection_type].type, roots[0], roots[1], last_id)
