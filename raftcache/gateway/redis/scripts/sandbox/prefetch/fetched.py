"""Fetches keys from the cluster for a scratch copy, and remembers the results.

Each request also fetches keys that will probably be needed next: declared and listed keys, the
findings of ``reconnaissance``, or the guesses of ``key_templates`` and ``read_ahead``. The
allowance for guesses grows with the data that scripts really use, so wrong guesses cost at most a
constant factor.
"""

from collections.abc import Callable, Iterable
from itertools import chain, islice
from typing import Final, TypeAlias

import msgspec

from raftcache.client.raw import Operation, OperationName, Result
from raftcache.errors import TooLarge
from raftcache.gateway.redis.scripts.messages import FETCH_KEYS, Details, pages_of, reads_of
from raftcache.limits import KEY_BYTES_MAX
from raftcache.store.collections.actions import Wanted

from .key_templates import KeyRead, KeyTemplates
from .listings import Reader
from .read_ahead import Blocks, KeyPatterns, Neighbours

GUESSED_KEYS: Final = 16_384
GUESSED_BYTES: Final = 1 << 20
"""The allowance for read-ahead before any key is used."""
GUESSES_PER_USE: Final = 16
"""Each key or byte that a script uses raises the allowance by this many keys or bytes."""
_UNUSED_BYTES_MAX: Final = 64 << 20
"""With this much unused data, not even declared keys are fetched before they are needed."""
_LEARNED_PATTERNS: Final = 12
"""The first keys of this many patterns are no misses, because their next keys will be predicted."""
_ABSENT: Final[Result] = {"ok": True, "found": False, "mod_rev": 0}


class OutdatedError(Exception):
    """A key has changed between two reads, so the commit would fail."""


class LackingKeys(msgspec.Struct, frozen=True, tag=True, array_like=True):
    """The reads of keys that a command needs."""

    reads: tuple[KeyRead, ...]


class LackingPages(msgspec.Struct, frozen=True, tag=True, array_like=True):
    """The pages of a collection that a command needs."""

    key: bytes
    mod_rev: int
    wanted: tuple[Wanted, ...]


Lacking: TypeAlias = LackingKeys | LackingPages


class NotFetchedError(Exception):
    """A command of a reconnaissance run needs the gateway. ``lacking`` can be prefetched."""

    def __init__(self, lacking: Lacking | None = None) -> None:
        super().__init__()
        self.lacking = lacking


class Fetched:
    """Fetches keys from the cluster, and caches the results for one scratch copy.

    Keys can change between two requests, so the cached results may be inconsistent. ``details``
    selects what is fetched together with each key's value.
    """

    def __init__(self, read: Reader, details: Details, templates: KeyTemplates) -> None:
        self._templates = templates
        self._read = read
        self._details = details
        self._values: dict[bytes, Result] = {}
        self._stats: dict[bytes, Result] = {}
        self._pages: dict[bytes, Result] = {}
        self._by_op = {"get": self._values, "stat": self._stats, "collection_read": self._pages}
        self._lacking_pages: dict[bytes, None] = {}
        """The keys that are known to be collections, and whose pages were not fetched."""
        self._neighbours = Neighbours()
        self._bytes = self._used_bytes = self._used_keys = 0
        self.patterns = KeyPatterns()
        self.expected = Blocks()
        """The declared and listed keys, which are the candidates for prefetching."""
        self.script_count = 1
        """The number of scripts that share the copy. Read-ahead listings grow with it."""
        self.found: dict[KeyRead, None] = {}
        """The reads that the last reconnaissance run has found, in their order."""
        self.has_missed = False
        """Set by each read of data that was neither declared nor predicted."""
        self.is_offline = False
        """Whether this is a reconnaissance run, which cannot fetch anything."""
        self.used = Details()

    def learn(self, operations: list[Operation], results: list[Result]) -> None:
        """Keep the results of reads, except for reads that exceeded the size limit of the reply."""
        for operation, result in zip(operations, results, strict=True):
            name = operation["op"]
            if not result["ok"] and result["error"] == TooLarge.code:
                continue
            if name == "get":
                self._values.setdefault(operation["key"], result)
                self._bytes += size_of(result)
                if not result["ok"] and operation["key"] not in self._pages:
                    self._lacking_pages[operation["key"]] = None
            elif name == "stat":
                self._stats.setdefault(operation["key"], result)
            elif name == "range":
                self._neighbours.learn(operation, result)
            else:
                self._pages.setdefault(operation["key"], result)
                self._lacking_pages.pop(operation["key"], None)
                self._bytes += size_of(result)

    def revision(self, key: bytes) -> int | None:
        """Return a key's ``mod_rev``, 0 if the key does not exist, or None if that is unknown."""
        for results in (self._values, self._pages, self._stats):
            if (result := results.get(key)) is not None and result["ok"]:
                return int(result["mod_rev"])
        return None

    def exists(self, key: bytes, others: Iterable[bytes]) -> bool:
        """Return whether a key exists. ``others`` will be needed next."""
        self._used_keys += 1
        self._note_read("stat", key)
        if self.revision(key) is None and not self._is_skipped(key):
            self._fetch_key("stat", key, others, lambda other: self.revision(other) is None)
        return bool(self.revision(key))

    def content(self, key: bytes, others: Iterable[bytes]) -> Result:
        """Return the ``get`` result for a string, or the first and last pages of a collection.

        If the key has to be fetched, the same request prefetches the keys in ``others``.

        Raises:
            OutdatedError: The key was a collection, and no longer is.
        """
        self._note_read("get", key)
        if key not in self._values and not self._is_skipped(key):
            self._fetch_key("get", key, others, lambda other: other not in self._values)
        result = self._values[key] if self._values[key]["ok"] else self._end_pages(key)
        self._used_keys += 1
        self._used_bytes += size_of(result)
        return result

    def known_pages(self, key: bytes) -> Result | None:
        """Return the first and last pages of a collection, if they have been fetched."""
        result = self._pages.get(key)
        return result if result and result.get("collection_type") else None

    def _end_pages(self, key: bytes) -> Result:
        self._note_read("collection_read", key)
        self.expect_collections(key)
        if key not in self._pages:
            self._fetch(self._pages_with(key))
        if not self._pages[key].get("collection_type"):
            raise OutdatedError
        return self._pages[key]

    def expect_collections(self, key: bytes) -> None:
        """Start prefetching collection pages, because a script uses ``key`` as a collection.

        The first call fetches the first and last pages of ``key``. From then on, every key is
        fetched together with its first and last pages.
        """
        self.used.pages = True
        if not (self._details.pages or self.is_offline):
            self._details.pages = True
            if key in self._values:
                self._fetch(self._pages_with(key))
            else:
                self._fetch(reads_of([key], self._details) + self._listing_from(key))

    def stat(self, key: bytes) -> Result:
        """Return the result of ``stat``."""
        self.used.stats = self._details.stats = True
        self._note_read("stat", key)
        if key not in self._stats:
            self._fetch_key("stat", key, (), lambda other: other not in self._stats)
        return self._stats[key]

    def is_fetched(self, op: OperationName, key: bytes) -> bool:
        """Return whether :meth:`exists` (for ``stat``) or :meth:`content` needs no request."""
        if op == "stat":
            return self.revision(key) is not None or self._is_skipped(key)
        return key not in self._lacking_pages if key in self._values else self._is_skipped(key)

    def _note_read(self, op: OperationName, key: bytes) -> None:
        if key not in self.expected.positions:
            self._templates.note_read(op, key)

    def _fetch_key(
        self,
        op: OperationName,
        key: bytes,
        others: Iterable[bytes],
        is_lacking: Callable[[bytes], bool],
    ) -> None:
        """Fetch a key, together with the keys that will probably be needed next."""
        if self.is_offline:
            raise NotFetchedError(LackingKeys(((op, key),)))
        has_room = self._bytes - self._used_bytes <= _UNUSED_BYTES_MAX
        if has_room and (op, key) in self.found:
            self._fetch_found(op, key)
        elif not self._fetch_by_templates(op, key):
            likely, listing = self._guess(key) if has_room else ([], [])
            keys = chain([key], filter(is_lacking, chain(islice(others, FETCH_KEYS), likely)))
            self._fetch(self._operations_of((op, wanted) for wanted in keys) + listing)

    def _fetch_found(self, op: OperationName, key: bytes) -> None:
        """Fetch the findings of reconnaissance from this read on, as far as the allowance goes."""
        reads = list(self.found)
        for start in range(reads.index((op, key)), len(reads), FETCH_KEYS):
            if operations := self._operations_of(reads[start : start + FETCH_KEYS]):
                self._fetch(operations)
            if not self._may_guess():
                return

    def _fetch_by_templates(self, op: OperationName, key: bytes) -> bool:
        """Fetch a key together with the keys that :class:`KeyTemplates` predicts.

        Without a prediction, fetch nothing and return False.
        """
        if not self._may_guess() or not (predicted := self._templates.reads_with(op, key)):
            return False
        predicted.sort(key=lambda read: read[1] != key)  # A reply may end after the first key.
        self._fetch(
            [
                pages_of(wanted) if name == "collection_read" else {"op": name, "key": wanted}
                for name, wanted in dict.fromkeys([(op, key), *predicted])
                if wanted not in self._by_op[name]
            ]
        )
        return True

    def _may_guess(self) -> bool:
        allowance = GUESSED_BYTES + GUESSES_PER_USE * self._used_bytes
        return self._bytes <= min(allowance, self._used_bytes + _UNUSED_BYTES_MAX)

    def _pages_with(self, key: bytes) -> list[Operation]:
        """Return the reads for the pages of a key, and of other keys that are collections."""
        return list(map(pages_of, dict.fromkeys([key, *islice(self._lacking_pages, FETCH_KEYS)])))

    def _is_skipped(self, key: bytes) -> bool:
        """Return whether a key listing shows that a key is missing, and cache that result."""
        if is_absent := self._neighbours.is_absent(key):
            self._values.setdefault(key, _ABSENT)
        return is_absent

    def _guess(self, key: bytes) -> tuple[list[bytes], list[Operation]]:
        """Choose what to prefetch together with ``key``.

        Return the keys to fetch, and an optional range read that lists the neighbouring keys.
        """
        if key in self.expected.positions:
            return self.expected.around(key, FETCH_KEYS), []
        pattern_count = len(self.patterns)
        if similar := self.patterns.keys_like(key, self._used_keys):
            return [other for other in similar if len(other) <= KEY_BYTES_MAX], []
        is_learning = pattern_count < len(self.patterns) <= _LEARNED_PATTERNS
        self.has_missed = self.has_missed or not is_learning
        near = self._neighbours.keys_near(key, self._used_keys // self.script_count)
        return near if self._may_guess() else [], self._listing_from(key)

    def _listing_from(self, key: bytes) -> list[Operation]:
        allowance = GUESSED_KEYS + GUESSES_PER_USE * self._used_keys
        if key in self.expected.positions or len(self._neighbours) > allowance:
            return []
        return self._neighbours.listing_from(key, self.script_count)

    def _operations_of(self, reads: Iterable[KeyRead]) -> list[Operation]:
        """Return the operations for reads without a known result. A ``get`` includes details."""
        operations: list[Operation] = []
        for op, key in dict.fromkeys(reads):
            if key not in self._by_op[op]:
                is_get = op == "get"
                operations += reads_of([key], self._details) if is_get else [{"op": op, "key": key}]
        return operations

    def _fetch(self, operations: list[Operation]) -> None:
        self.learn(operations, self._read(operations))


def size_of(result: Result) -> int:
    """Return the bytes of the string or the pages in a result."""
    if trees := result.get("trees"):
        return sum([len(data or b"") for leaves in trees for _, _, data in leaves])
    return len(result.get("value") or b"")
