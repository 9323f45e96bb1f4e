"""Writes collections to snapshots as raw pages, and rebuilds their trees on loading.

In a slice of records, a collection's value is a :class:`_Stored`. The pages of a small collection
are stored inline. The pages of a large collection are stored in separate slices before its record,
so that no single step has to process a whole tree.

An open transaction has its own version of each collection that has changed since it began. That
version shares most pages with its *base*, the committed collection of the same key. A shared page
is stored as a reference, so that a large backlog is neither written nor loaded twice.
"""

from collections.abc import Iterator
from itertools import chain, islice
from typing import Final

import msgspec

from ...common.progress import ITEMS_PER_REPORT, report_progress, with_progress
from ..collections.actions import CollectionType
from ..collections.pages import Page, page_from
from ..collections.values import Collection, from_pages, pages_of, width_of
from ..model.records import CollectionSummary, Value

PAGE_OVERHEAD_BYTES: Final = 5
"""The encoding overhead of a page in a slice."""
_REFERENCE: Final = b"\xc1"
"""The first byte of a reference, followed by the page's position among all pages of the base.

No page begins with this byte: MessagePack never uses it, and it is not the separator of items.
"""


class _Stored(msgspec.Struct, frozen=True, array_like=True, gc=False, forbid_unknown_fields=True):
    """A collection with the inline pages of each tree. Other pages are in preceding slices."""

    type: CollectionType
    last_id: bytes | None
    trees: list[list[bytes]]


_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(_Stored).decode
decode_summary: Final = msgspec.msgpack.Decoder(CollectionSummary).decode


def encode_value(value: Value, base: Value | None = None, *, with_pages: bool = True) -> bytes:
    """Encode any value for a slice. The result is never longer than ``len(value)``."""
    if isinstance(value, Collection):
        trees = [[*tree] for tree in _encoded_trees(value, base)] if with_pages else []
        return _encode(_Stored(value.type, value.last_id, trees))
    return value if isinstance(value, bytes) else _encode(value)


def page_data(collection: Collection, base: Value | None) -> Iterator[tuple[int, bytes]]:
    """Yield the data of each page or a reference to it, with the index of its tree."""
    for tree, pages in enumerate(_encoded_trees(collection, base)):
        for data in pages:
            yield tree, data


def _encoded_trees(collection: Collection, base: Value | None) -> list[Iterator[bytes]]:
    shared = _base_pages(base, collection.type)
    positions = {page.digest: position for position, page in enumerate(with_progress(shared))}

    def encode(page: Page) -> bytes:
        position = positions.get(page.digest)
        if position is None or shared[position].data != page.data:
            return page.data
        return _REFERENCE + position.to_bytes(4)

    return [map(encode, pages) for pages in pages_of(collection)]


def _base_pages(base: Value | None, collection_type: CollectionType) -> list[Page]:
    """Return the pages that references can name. A base of another type has no such pages."""
    pages: list[Page] = []
    if isinstance(base, Collection) and base.type == collection_type:
        remaining = chain.from_iterable(pages_of(base))
        while part := [*islice(remaining, ITEMS_PER_REPORT)]:
            pages += part
            report_progress()
    return pages


class CollectionLoader:
    """Builds collections from slices. Its methods raise ``ValueError`` for impossible contents."""

    def __init__(self) -> None:
        self._type: CollectionType | None = None
        self._trees: list[list[Page | int]] = [[], []]
        """The pages of each tree so far. A number refers to a page of the base."""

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

    def finish(self, value: bytes, base: Value | None = None) -> Collection:
        """Build the collection from the pages added so far and the inline pages in ``value``."""
        stored = _decode(value)
        self.add_pages(stored.type, 0, [])
        for tree, pages in enumerate(stored.trees):
            self.add_pages(stored.type, tree, pages)
        shared = _base_pages(base, stored.type)
        try:
            trees = [
                [shared[page] if isinstance(page, int) else page for page in with_progress(tree)]
                for tree in self._trees
            ]
        except IndexError:
            raise ValueError("it refers to a page that does not exist") from None
        collection = from_pages(stored.type, trees, stored.last_id)
        self._type = None
        self._trees = [[], []]
        if not collection.exists:
            raise ValueError("it holds an empty collection")
        return collection
