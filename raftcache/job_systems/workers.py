"""Recognizes the writes of workers on connections that never pop."""

import re
from collections import OrderedDict
from collections.abc import Callable, Iterable
from itertools import islice
from typing import Final, NamedTuple

from .libraries import LIBRARIES, IdPattern, KeyPattern, Library, any_of

IDS_MAX: Final = 50_000
"""How many IDs of workers and of taken jobs a gateway remembers."""
ARGUMENT_ID_BYTES: Final = range(32, 129)
"""The lengths of the arguments that can be such an ID. A shorter argument may match by chance."""


class KeyWrite(NamedTuple):
    """A write to one key."""

    name: bytes
    type: str
    element: bytes
    """The first element that the write stores in a collection, or its first and last part."""
    libraries: frozenset[str] = frozenset()
    """The libraries that are in use where the key is."""


class KeyKind:
    """The keys that match any of several patterns."""

    def __init__(self, patterns_of: Callable[[Library], Iterable[KeyPattern | None]]) -> None:
        self._patterns: dict[str, dict[KeyPattern, str]] = {}
        """The library of each pattern, by the type of the key."""
        for library in LIBRARIES:
            for pattern in filter(None, patterns_of(library)):
                self._patterns.setdefault(pattern.type, {})[pattern] = library.name
        self._endings = {
            key_type: any_of(rb"(?s:%b%b\Z)" % (re.escape(key.marker), key.after) for key in keys)
            for key_type, keys in self._patterns.items()
        }

    def may_include(self, key: bytes, key_type: str) -> bool:
        """Return whether a key ends like the keys of this kind. This is a fast filter."""
        ending = self._endings.get(key_type)
        return ending is not None and ending.search(key) is not None

    def includes(self, write: KeyWrite) -> bool:
        """Return whether a write changes a key of this kind."""
        return self.library_of(write) is not None

    def library_of(self, write: KeyWrite) -> str | None:
        """Return the library whose key of this kind a write changes, if any."""
        for pattern, library in self._patterns.get(write.type, {}).items():
            if pattern.is_generic and library not in write.libraries:
                continue
            if pattern.marker in write.name and _matches(pattern, write):
                return library
        return None


WORKER_KEYS: Final = KeyKind(lambda library: library.worker_keys)
SHARED_KEYS: Final = KeyKind(lambda library: library.shared_keys)
FOLLOW_UPS: Final = KeyKind(lambda library: library.follow_ups)
IDLE_POLLS: Final = KeyKind(lambda library: [library.idle_poll])
SCHEDULES: Final = KeyKind(lambda library: [library.schedule])
TAKEN_ID_KEYS: Final = KeyKind(lambda library: [library.taken_ids.key] if library.taken_ids else [])
_TAKEN_IDS: Final = {library.name: library.taken_ids for library in LIBRARIES if library.taken_ids}
_DUE_IDS: Final = [re.compile(library.due_ids) for library in LIBRARIES if library.due_ids]
_SENDER_IDS: Final = [pattern for library in LIBRARIES for pattern in library.sender_ids]


class WorkerIds:
    """The IDs that workers have recorded most recently: their own, and the IDs of taken jobs.

    Any producer can claim that a job has sent its payload. Only such an ID proves the claim.
    """

    def __init__(self) -> None:
        self._ids: OrderedDict[bytes, None] = OrderedDict()

    def learn(self, write: KeyWrite) -> None:
        """Remember the ID that a worker's write records, if any."""
        library = TAKEN_ID_KEYS.library_of(write)
        if library and (found := _id_in(write, _TAKEN_IDS[library])):
            self._remember(found)

    def learn_due_jobs(self, reply: bytes) -> None:
        """Remember the IDs of the jobs that a scheduler has taken out of its schedule."""
        for expression in _DUE_IDS:
            for match in islice(expression.finditer(reply), IDS_MAX):
                self._remember(match[1])

    def is_named_in(self, write: KeyWrite) -> bool:
        """Return whether a write names a known worker or job as its sender."""
        if not (self._ids and write.element):
            return False
        return any(_id_in(write, pattern) in self._ids for pattern in _SENDER_IDS)

    def is_among(self, arguments: Iterable[bytes]) -> bool:
        """Return whether any argument of a script is the ID of a known worker or job."""
        return bool(self._ids) and any(
            len(argument) in ARGUMENT_ID_BYTES and argument in self._ids for argument in arguments
        )

    def _remember(self, found: bytes) -> None:
        self._ids[found] = None
        self._ids.move_to_end(found)
        if len(self._ids) > IDS_MAX:
            self._ids.popitem(last=False)


def _matches(pattern: KeyPattern, write: KeyWrite) -> bool:
    return pattern.matches(write.name, write.type, write.element)


def _id_in(write: KeyWrite, pattern: IdPattern) -> bytes | None:
    if not _matches(pattern.key, write):
        return None
    match = re.search(pattern.id, write.element or write.name)
    return match[1] if match else None
