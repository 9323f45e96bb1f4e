"""Recognizes the writes of workers on connections that never pop."""

import re
from collections import OrderedDict
from collections.abc import Iterable
from itertools import islice
from typing import Final, NamedTuple

from .libraries import LIBRARIES, IdPattern, KeyPattern, any_of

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


class KeyKind:
    """The keys that match any of several patterns."""

    def __init__(self, patterns: Iterable[KeyPattern | None]) -> None:
        self._patterns: dict[str, list[KeyPattern]] = {}
        for pattern in filter(None, patterns):
            self._patterns.setdefault(pattern.type, []).append(pattern)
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
        for pattern in self._patterns.get(write.type, ()):
            if pattern.marker in write.name and pattern.matches(*write):
                return True
        return False


WORKER_KEYS: Final = KeyKind(key for library in LIBRARIES for key in library.worker_keys)
SHARED_KEYS: Final = KeyKind(key for library in LIBRARIES for key in library.shared_keys)
FOLLOW_UPS: Final = KeyKind(key for library in LIBRARIES for key in library.follow_ups)
SCHEDULES: Final = KeyKind(library.schedule for library in LIBRARIES)
_TAKEN_IDS: Final = [library.taken_ids for library in LIBRARIES if library.taken_ids]
TAKEN_ID_KEYS: Final = KeyKind(pattern.key for pattern in _TAKEN_IDS)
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
        for pattern in _TAKEN_IDS:
            if pattern.key.marker in write.name and (found := _id_in(write, pattern)):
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


def _id_in(write: KeyWrite, pattern: IdPattern) -> bytes | None:
    if not pattern.key.matches(*write):
        return None
    match = re.search(pattern.id, write.element or write.name)
    return match[1] if match else None
