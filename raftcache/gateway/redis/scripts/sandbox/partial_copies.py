"""Executes commands on collections that are only partly loaded into the scratch copy.

A command that reaches a missing page (a gap) stops without changing anything. The missing pages are
fetched, and the command runs again.
"""

from bisect import bisect
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial
from itertools import accumulate
from typing import Any, Final

import msgspec

from .....client.raw import Fields
from .....store.apply import elements, writes
from .....store.apply.context import ExecutionContext, Handler, StagedChanges
from .....store.collections.actions import ELEMENTS_MAX, Ranks, ReadPages, Slice, Wanted
from .....store.collections.execute import execute
from .....store.collections.outcome import Outcome
from .....store.collections.pages import Gap
from .....store.collections.partial import copy_of, filled
from .....store.collections.sorted_tree import missing_pages
from .....store.collections.tree import GapError, leaves_of
from .....store.collections.values import Collection
from .....store.model.commands import CollectionMove, CollectionPop, Copy
from .....store.model.results import CopyResult
from .fetched import OutdatedError
from .key_templates import KeyTemplates
from .listings import Reader

AHEAD_PAGES_MAX: Final = 16
AHEAD_BYTES: Final = 4 << 20
"""Each read prefetches more neighbouring pages, until this much of the collection is loaded."""
SCATTERED_READS: Final = 8
"""The first reads for single members fetch no neighbours."""
BULK_READS: Final = 24
"""After this many reads of a collection, each read also fills other gaps, more every time."""
BULK_BYTES: Final = 128 << 20
"""Bulk reads stop once this many bytes were fetched, across all collections."""
_WANTED_BYTES: Final = 16
_PEEKED_BYTES: Final = 64 << 10


@dataclass(slots=True)
class _Original:
    """A collection in the cluster, and how much of it was fetched."""

    key: bytes
    mod_rev: int
    fetched_bytes: int
    reads: int = 0


class PartialCopies:
    """The collections of a scratch copy. ``on_filled(key)`` is called after pages are loaded."""

    def __init__(
        self,
        read: Reader,
        on_filled: Callable[[bytes], None],
        request_bytes: int,
        templates: KeyTemplates,
    ) -> None:
        self._templates = templates
        self._request_bytes = request_bytes
        self._read = read
        self._filled_bytes = 0
        self._on_filled = on_filled
        self._originals: dict[bytes, _Original] = {}
        """The original collections, by their keys in the scratch copy. These keys differ from
        the keys in the cluster after ``RENAME`` and ``COPY``."""

    def handlers(self) -> Mapping[type, Handler]:
        """Return the handlers that replace the store's handlers."""
        completing = {
            kind: partial(self._complete, handler) for kind, handler in elements.HANDLERS.items()
        }
        return {**completing, Copy: self._copy}

    def load(self, key: bytes, result: Fields) -> Collection:
        """Build the partial copy of a collection from the result of its first read."""
        collection = collection_in(result)
        self._originals[key] = _Original(key, result["mod_rev"], collection.size)
        return collection

    def missing_bytes(self, key: bytes, stat_of: Callable[[bytes], Fields]) -> int:
        """Return the size of the pages that were not fetched."""
        if (original := self._originals.get(key)) is None:
            return 0
        return max(0, int(stat_of(original.key)["size"] or 0) - original.fetched_bytes)

    def _copy(self, context: ExecutionContext, command: Copy) -> Any:
        result = writes.copy(context, command)
        if isinstance(result, CopyResult) and result.copied and command.key in self._originals:
            self._originals[command.target] = replace(self._originals[command.key])
        return result

    def _complete(self, handler: Handler, context: ExecutionContext, command: Any) -> Any:
        while True:
            try:
                return handler(context, command)
            except GapError as gap:
                self._fill(context, _key_with_gap(context, command), gap.wanted)

    def _fill(self, context: ExecutionContext, key: bytes, wanted: list[Wanted]) -> None:
        original, record = self._originals[key], context.view.get(key)
        assert record is not None, "it has a gap"
        assert isinstance(record.value, Collection), "it has a gap"
        original.reads += 1
        ahead = original.reads - (0 if wanted[0].key is None else SCATTERED_READS)
        ahead = min(max(ahead, 0), AHEAD_PAGES_MAX) if original.fetched_bytes < AHEAD_BYTES else 0
        if predicted := self._predicted(record.value, wanted[0]):
            wanted, ahead = wanted + predicted, 0
        if original.reads > BULK_READS and self._filled_bytes < BULK_BYTES:
            wanted = [*wanted, *_first_gaps(record.value, original.reads**2)]
        action = ReadPages(_fitting(wanted, self._request_bytes), ahead)
        read = {"op": "collection_read", "key": original.key, "mod_rev": original.mod_rev}
        [result] = self._read([read | {"action": action}])
        if not result["ok"]:
            raise OutdatedError
        collection = filled(record.value, _outcome_of(result))
        growth = collection.size - record.value.size
        original.fetched_bytes += growth
        self._filled_bytes += growth
        assert isinstance(context.view, StagedChanges), "it is a copy"
        context.view.records[key] = msgspec.structs.replace(record, value=collection)
        self._on_filled(key)

    def _predicted(self, collection: Collection, wanted: Wanted) -> list[Wanted]:
        """Return the missing pages for the members that the next calls of the script will use."""
        if wanted.key is None or self._filled_bytes >= AHEAD_BYTES:
            return []
        members = {*self._templates.members_like(wanted.key)} - {wanted.key}
        return missing_pages(collection.trees[wanted.tree], sorted(members))


def collection_in(result: Fields) -> Collection:
    """Build a partial copy of a collection from the pages in a read's result."""
    collection = copy_of(_outcome_of(result))
    assert collection is not None, "the key exists"
    return collection


def members_at_end(collection: Collection, count: int, *, last: bool) -> list[bytes]:
    """Return the first or last members, or none if their pages are missing."""
    action = Slice(Ranks(0, count - 1), reverse=last, values=False)
    try:
        return execute(collection.type, collection, action, _PEEKED_BYTES)[1].members or []
    except GapError:
        return []


def _first_gaps(collection: Collection, count: int) -> Iterator[Wanted]:
    """Yield requests for the first ``count`` unfetched elements in each tree of a collection."""
    for root in collection.trees:
        remaining = count
        for leaf in leaves_of(root):
            if isinstance(leaf, Gap) and remaining > 0:
                yield Wanted(leaf.tree, leaf.start, leaf.start + min(leaf.count, remaining))
                remaining -= leaf.count


def _fitting(wanted: list[Wanted], request_bytes: int) -> list[Wanted]:
    """Return as many of the leading wanted pages as one request can ask for."""
    sizes = accumulate(_WANTED_BYTES + len(pages.key or b"") for pages in wanted[:ELEMENTS_MAX])
    return wanted[: max(1, bisect([*sizes], request_bytes))]


def _key_with_gap(context: ExecutionContext, command: Any) -> bytes:
    """Return the key of the collection in which a command needs a page that is not fetched."""
    if isinstance(command, CollectionPop):
        return next(key for key in (command.key, *command.others) if context.view.get(key))
    if isinstance(command, CollectionMove):
        source: Any = context.view.get(command.key)
        try:
            execute(command.collection_type, source.value, command.action)
        except GapError:
            return command.key
        return command.target
    return bytes(command.key)


def _outcome_of(result: Fields) -> Outcome:
    return Outcome(
        result["length"],
        result["collection_type"],
        last_id=result["last_id"],
        trees=result["trees"],
    )
