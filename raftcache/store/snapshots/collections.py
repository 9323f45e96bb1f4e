"""Writes collections to snapshots as raw pages, and rebuilds their trees on loading.

In a slice of records, a collection's value is a :class:`_Stored`. The pages of a small collection
are stored inline. The pages of a large collection are stored in separate slices before its record,
so that no single step has to process a whole tree.

An open transaction has its own version of each collection that has changed since it began. That
version shares most pages with a committed collection, its *base*. A shared page is stored as a
reference, so that a large backlog is neither written nor loaded twice. In version 8, the base has
the same key. Since version 9, a reference can name a page of any base, or any earlier page of a
transaction, so that a renamed collection is shared too.
"""

from collections.abc import Callable, Iterable, Iterator
from itertools import chain, islice
from typing import Final

import msgspec

from raftcache.common.process.progress import ITEMS_PER_REPORT, report_progress, with_progress
from raftcache.store.collections.actions import CollectionType
from raftcache.store.collections.pages import Page, page_from
from raftcache.store.collections.tree import Branch, leaf_at_rank
from raftcache.store.collections.values import (
    TREE_COUNT,
    Collection,
    Removals,
    from_pages,
    pages_of,
    width_of,
)
from raftcache.store.model.records import CollectionSummary, Value

BASE_KEYS_VERSION: Final = 9
PAGE_OVERHEAD_BYTES: Final = 5
"""The encoding overhead of a page in a slice."""
_REFERENCE: Final = b"\xc1"
"""The first byte of a reference, followed by the page's position in :class:`SharedPages`.

No page begins with this byte: MessagePack never uses it, and it is not the separator of items.
"""


class _Stored(msgspec.Struct, frozen=True, array_like=True, gc=False, forbid_unknown_fields=True):
    """A collection with the inline pages of each tree. Other pages are in preceding slices."""

    type: CollectionType
    last_id: bytes | None
    trees: list[list[bytes]]
    removals: Removals | None = None
    """The field is left out if it is None, because versions before 9 do not know this field."""


_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(_Stored).decode
decode_summary: Final = msgspec.msgpack.Decoder(CollectionSummary).decode


class SharedPages:
    """The pages that references can name, in the order of their positions.

    If ``grows`` is set, each page that is stored in full is added too. The writer and the loader
    add the same pages in the same order.
    """

    def __init__(self, *, grows: bool = False) -> None:
        self._grows = grows
        self._pages: list[Page] = []
        self._positions: dict[int, int] = {}
        """A position of each digest among the first ``_indexed`` pages."""
        self._indexed = 0

    @classmethod
    def of(cls, base: Value | None, collection_type: CollectionType) -> "SharedPages":
        """Return the pages of one base, as in version 8. A base of another type has no pages."""
        shared = cls()
        if isinstance(base, Collection) and base.type == collection_type:
            shared.add(base)
        return shared

    def add(self, base: Collection) -> range:
        """Append the pages of a base, and return their positions."""
        start = len(self._pages)
        for part in _parts_of(base):
            self._pages += part
        return range(start, len(self._pages))

    def prefer(self, positions: range) -> None:
        """Among equal pages, let the next references name the pages at these positions."""
        self._index_new_pages()
        self._index(positions)

    def _index_new_pages(self) -> None:
        self._index(range(self._indexed, len(self._pages)))
        self._indexed = len(self._pages)

    def _index(self, positions: range) -> None:
        for position in with_progress(positions):
            self._positions[self._pages[position].digest] = position

    def encode(self, page: Page) -> bytes:
        """Return the data of a page, or a reference to an equal page."""
        pages = self._pages
        if self._indexed < len(pages):
            self._index_new_pages()
        position = self._positions.get(page.digest)
        if position is not None and pages[position] == page:
            return _REFERENCE + position.to_bytes(4)
        if self._grows:
            pages.append(page)
        return page.data

    def resolve(self, page: Page | int) -> Page:
        """Return a loaded page, or the page at a position."""
        if isinstance(page, int):
            return self._pages[page]
        if self._grows:
            self._pages.append(page)
        return page


def _parts_of(collection: Collection) -> Iterator[list[Page]]:
    """Yield all pages of a collection, and report progress after each part."""
    remaining = chain.from_iterable(pages_of(collection))
    while part := list(islice(remaining, ITEMS_PER_REPORT)):
        yield part
        report_progress()


class BaseFinder:
    """Recognizes committed collections that share pages with the ``versions`` of transactions.

    After a copy or a move to another database, no transaction names the committed key.
    """

    def __init__(self, versions: Iterable[Collection]) -> None:
        large = {each.root.digest: each for each in versions if isinstance(each.root, Branch)}
        self._digests = {
            page.digest for each in large.values() for part in _parts_of(each) for page in part
        }

    def is_base(self, value: Value) -> bool:
        """Return whether a version has the first, middle or last page of a large collection."""
        if not (self._digests and isinstance(value, Collection) and isinstance(value.root, Branch)):
            return False
        ranks = (0, value.length // 2, value.length - 1)
        return any(leaf_at_rank(value.root, rank)[1].digest in self._digests for rank in ranks)


def encode_value(value: Value, shared: SharedPages | None) -> bytes:
    """Encode any value for a slice. The result is never longer than ``len(value)``.

    If ``shared`` is None, the pages of a collection are left out.
    """
    if isinstance(value, Collection):
        trees = (
            [] if shared is None else [list(map(shared.encode, tree)) for tree in pages_of(value)]
        )
        fields = value.type, value.last_id, trees
        return _encode(fields if value.removals is None else _Stored(*fields, value.removals))
    return value if isinstance(value, bytes) else _encode(value)


def page_data(collection: Collection, shared: SharedPages) -> Iterator[tuple[int, bytes]]:
    """Yield the data of each page or a reference to it, with the index of its tree."""
    for tree, pages in enumerate(pages_of(collection)):
        for page in pages:
            yield tree, shared.encode(page)


class CollectionLoader:
    """Builds collections from slices. Its methods raise ``ValueError`` for impossible contents."""

    def __init__(self) -> None:
        self._type: CollectionType | None = None
        self._trees: list[list[Page | int]] = [[] for _ in range(TREE_COUNT)]
        """The pages of each tree so far. A number refers to a shared page."""

    @property
    def has_pages(self) -> bool:
        """Whether pages have been loaded whose record has not arrived yet."""
        return self._type is not None

    def add_pages(self, collection_type: CollectionType, tree: int, pages: list[bytes]) -> None:
        """Append pages to one tree of the collection that is being loaded."""
        if self._type not in {None, collection_type} or tree >= len(self._trees):
            raise ValueError("its pages do not belong to one collection")
        self._type = collection_type
        width = width_of(collection_type)
        self._trees[tree] += [
            int.from_bytes(data[1:]) if data.startswith(_REFERENCE) else page_from(data, width)
            for data in pages
        ]

    def finish(
        self, value: bytes, pages_for: Callable[[CollectionType], SharedPages]
    ) -> Collection:
        """Build the collection from the pages added so far and the inline pages in ``value``."""
        stored = _decode(value)
        self.add_pages(stored.type, 0, [])
        for tree, pages in enumerate(stored.trees):
            self.add_pages(stored.type, tree, pages)
        shared = pages_for(stored.type)
        try:
            trees = [list(map(shared.resolve, with_progress(tree))) for tree in self._trees]
        except IndexError:
            raise ValueError("it refers to a page that does not exist") from None
        collection = from_pages(stored.type, trees, stored.last_id, stored.removals)
        self._type = None
        self._trees = [[] for _ in range(TREE_COUNT)]
        if not collection.exists:
            raise ValueError("it holds an empty collection")
        return collection
