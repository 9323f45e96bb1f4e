"""Fetches keys from the cluster for a scratch copy, and remembers the results.

When it fetches an undeclared key, it also lists the keys that follow (read-ahead). That shows which
nearby keys do not exist. If a listed key is needed too, later keys are prefetched: the next few,
and more keys of the same length, which are probably of the same kind, such as consecutive jobs.
"""

from collections.abc import Callable, Iterable
from itertools import chain, islice
from typing import Final

from .....client.raw import Fields
from .....errors import TooLarge
from ...commands.databases import PREFIXES, end_of
from ..messages import FETCH_KEYS, Details, pages_of, reads_of
from .listings import Bounds, Page, Reader

AHEAD_KEYS: Final = 32
"""How many keys are fetched ahead. Each listing has this many more than the last."""
NEXT_KEYS: Final = 8
LISTED_KEYS_MAX: Final = 256
AHEAD_LISTINGS: Final = 64
AHEAD_BYTES: Final = 1 << 20
"""Read-ahead ends after this many listings, or when this much was fetched."""
_EXPECTED_BYTES: Final = 32 << 20
"""After this much, not even declared keys are fetched before they are needed."""
_ABSENT: Final[Fields] = {"ok": True, "found": False, "mod_rev": 0}


class OutdatedError(Exception):
    """A key has changed between two reads, so the commit would fail."""


class Fetched:
    """The results of reads, by key. Results of different requests may contradict each other.

    ``details`` are fetched with the value of each key.
    """

    def __init__(self, read: Reader, details: Details) -> None:
        self._read = read
        self._details = details
        self._values: dict[bytes, Fields] = {}
        self._stats: dict[bytes, Fields] = {}
        self._pages: dict[bytes, Fields] = {}
        self._ahead: list[Page] = []
        self._bytes = 0
        self.expected: dict[bytes, None] = {}
        """The declared and listed keys, which are the candidates for prefetching."""
        self.script_count = 1
        """The more scripts share the copy, the longer are the listings."""
        self.used = Details()

    def learn(self, operations: list[Fields], results: list[Fields]) -> None:
        """Keep the results of reads, except for reads that exceeded the size limit of the reply."""
        for operation, result in zip(operations, results, strict=True):
            name = operation["op"]
            if not result["ok"] and result["error"] == TooLarge.code:
                continue
            if name == "get":
                self._values.setdefault(operation["key"], result)
                self._bytes += len(result.get("value") or b"")
            elif name == "stat":
                self._stats.setdefault(operation["key"], result)
            elif name == "range":
                self._ahead.append(Page.of(Bounds(operation["start"], operation["end"]), result))
            else:
                self._pages.setdefault(operation["key"], result)
                leaves = chain.from_iterable(result.get("trees") or ())
                self._bytes += sum(len(data or b"") for _, _, data in leaves)

    def revision(self, key: bytes) -> int | None:
        """Return the ``mod_rev`` of a key, which is 0 if it is missing; None: it is not known."""
        for results in (self._values, self._pages, self._stats):
            if (result := results.get(key)) is not None and result["ok"]:
                return int(result["mod_rev"])
        return None

    def exists(self, key: bytes, others: Iterable[bytes]) -> bool:
        """Return whether a key exists. ``others`` will be needed next."""
        if self.revision(key) is None and not self._is_skipped(key):
            keys = self._with_likely(key, others, lambda other: self.revision(other) is None)
            self._fetch([{"op": "stat", "key": wanted} for wanted in keys], key)
        return bool(self.revision(key))

    def content(self, key: bytes, others: Iterable[bytes]) -> Fields:
        """Return the result of ``get``, or the first and last pages of a collection.

        Raises:
            OutdatedError: The key was a collection, and no longer is.
        """
        if key not in self._values and not self._is_skipped(key):
            keys = self._with_likely(key, others, lambda other: other not in self._values)
            self._fetch(reads_of(keys, self._details), key)
        if self._values[key]["ok"]:
            return self._values[key]
        self.expect_collections(key)
        if key not in self._pages:
            self._fetch(self._pages_with(key))
        if not self._pages[key].get("collection_type"):
            raise OutdatedError
        return self._pages[key]

    def expect_collections(self, key: bytes) -> None:
        """Fetch the pages of this key, and from now on the pages of each key that is read."""
        self.used.pages = True
        if not self._details.pages:
            self._details.pages = True
            if key in self._values:
                self._fetch(self._pages_with(key))
            else:
                self._fetch(reads_of([key], self._details), key)

    def stat(self, key: bytes) -> Fields:
        """Return the result of ``stat``."""
        self.used.stats = self._details.stats = True
        if key not in self._stats:
            keys = self._with_likely(key, (), lambda other: other not in self._stats)
            self._fetch([{"op": "stat", "key": wanted} for wanted in keys])
        return self._stats[key]

    def _pages_with(self, key: bytes) -> list[Fields]:
        """Return the reads for the pages of a key, and of other keys that are collections."""
        others = (other for other, got in self._values.items() if not got["ok"])
        lacking = islice((other for other in others if other not in self._pages), FETCH_KEYS)
        return [*map(pages_of, dict.fromkeys([key, *lacking]))]

    def _listing_with(self, key: bytes) -> Page | None:
        return next((page for page in self._ahead if page.covers(key)), None)

    def _is_skipped(self, key: bytes) -> bool:
        """Return whether a listing has shown that a key does not exist, and note that."""
        page = self._listing_with(key)
        if page is None or key in page.keys:
            return False
        self._values.setdefault(key, _ABSENT)
        return True

    def _with_likely(
        self, key: bytes, others: Iterable[bytes], is_lacking: Callable[[bytes], bool]
    ) -> list[bytes]:
        """Return a key, and the keys that will probably be needed next."""
        if key in self.expected:
            others = chain(others, self.expected if self._bytes < _EXPECTED_BYTES else ())
        elif self._bytes < AHEAD_BYTES and (page := self._listing_with(key)) is not None:
            later = [*page.keys_in(key, page.span.end)]
            similar = [other for other in later if len(other) == len(key)]
            others = chain(others, later[:NEXT_KEYS], similar[:AHEAD_KEYS])
        return [*dict.fromkeys(chain([key], islice(filter(is_lacking, others), FETCH_KEYS - 1)))]

    def _fetch(self, operations: list[Fields], missed: bytes | None = None) -> None:
        """Read, and list the keys from the ``missed`` one on if nobody has expected it."""
        if (
            missed is not None
            and missed not in self.expected
            and missed.startswith(PREFIXES)
            and len(self._ahead) < AHEAD_LISTINGS
            and self._listing_with(missed) is None
        ):
            span = {"start": missed, "end": end_of(missed)}
            limit = min(AHEAD_KEYS * (self.script_count + len(self._ahead)), LISTED_KEYS_MAX)
            operations.append({"op": "range", **span, "keys_only": True, "limit": limit})
        self.learn(operations, self._read(operations))
