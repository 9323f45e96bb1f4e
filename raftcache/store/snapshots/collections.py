"""Writes collections to snapshots as raw pages, and rebuilds their trees on loading.

In a slice of records, a collection's value is a :class:`_Stored`. The pages of a small collection
are stored inline. The pages of a large collection are stored in separate slices before its record,
so that no single step has to process a whole tree.
"""

from collections.abc import Iterator
from typing import Final

import msgspec

from ..collections.actions import CollectionType
from ..collections.pages import Page, page_from
from ..collections.values import Collection, from_pages, pages_of, width_of
from ..model.records import CollectionSummary, Value

PAGE_OVERHEAD_BYTES: Final = 5
"""The encoding overhead of a page in a slice."""


class _Stored(msgspec.Struct, frozen=True, array_like=True, gc=False, forbid_unknown_fields=True):
    """A collection with the inline pages of each tree. Other pages are in preceding slices."""

    type: CollectionType
    last_id: bytes | None
    trees: list[list[bytes]]


_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(_Stored).decode
decode_summary: Final = msgspec.msgpack.Decoder(CollectionSummary).decode


def encode_value(value: Value, *, with_pages: bool = True) -> bytes:
    """Encode any value for a slice. The result is never longer than ``len(value)``."""
    if isinstance(value, Collection):
        trees = [[page.data for page in pages] for pages in pages_of(value)] if with_pages else []
        return _encode(_Stored(value.type, value.last_id, trees))
    return value if isinstance(value, bytes) else _encode(value)


def page_data(collection: Collection) -> Iterator[tuple[int, bytes]]:
    """Yield the data of each page, with the index of its tree."""
    for tree, pages in enumerate(pages_of(collection)):
        for page in pages:
            yield tree, page.data


class CollectionLoader:
    """Builds collections from slices. Its methods raise ``ValueError`` for impossible contents."""

    def __init__(self) -> None:
        self._type: CollectionType | None = None
        self._trees: list[list[Page]] = [[], []]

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
        self._trees[tree] += [page_from(data, width) for data in pages]

    def finish(self, value: bytes) -> Collection:
        """Build the collection from the pages added so far and the inline pages in ``value``."""
        stored = _decode(value)
        self.add_pages(stored.type, 0, [])
        for tree, pages in enumerate(stored.trees):
            self.add_pages(stored.type, tree, pages)
        collection = from_pages(stored.type, self._trees, stored.last_id)
        self._type = None
        self._trees = [[], []]
        if not collection.exists:
            raise ValueError("it holds an empty collection")
        return collection
