"""Tracks where each job library is in use, because its generic patterns apply only there."""

from collections.abc import Iterable
from functools import cache
from typing import Final

from .libraries import LIBRARIES, KeyPattern, Library
from .workers import KeyKind, KeyWrite

NAMESPACES_MAX: Final = 32
"""A library with more namespaces than this counts as in use under every prefix."""

_BY_NAME: Final = {library.name: library for library in LIBRARIES}
_GENERIC_PATTERNS: Final = [
    (library, pattern)
    for library in LIBRARIES
    for pattern in library.worker_keys + library.shared_keys + library.follow_ups
    if pattern.is_generic
]


class LibrariesInUse:
    """The key prefixes under which a key has identified a library.

    A prefix applies in all job databases, because a library may keep its jobs in one database and
    its results in another. Keys are passed with the prefix of their database (``redis/15/``).
    """

    def __init__(self) -> None:
        self._prefixes: dict[str, tuple[bytes, ...]] = {}

    def at(self, key: bytes) -> frozenset[str]:
        """Return the libraries to which a key may belong."""
        name = name_of(key)
        return frozenset(
            [library for library, known in self._prefixes.items() if name.startswith(known)]
        )

    def may_learn_from(self, key: bytes, key_type: str) -> bool:
        """Return whether a key may identify a further library. This is a fast filter."""
        return _identifying_keys(self.at(key)).may_include(key, key_type)

    def learn(self, key: bytes, write: KeyWrite) -> None:
        """Record the library that a write identifies, if any."""
        if library_name := _identifying_keys(write.libraries).library_of(write):
            self.add(library_name, key)

    def add(self, library_name: str, key: bytes) -> None:
        """Record a key that identifies a library. Libraries of later releases are ignored."""
        known = self._prefixes.get(library_name, ())
        name = name_of(key)
        if library_name not in _BY_NAME or name.startswith(known):
            return
        prefix = b""
        if _BY_NAME[library_name].has_namespace and len(known) < NAMESPACES_MAX:
            prefix = name[: name.find(b":") + 1]
        self._prefixes[library_name] = (*known, prefix)


def libraries_with_generic_key(name: bytes, key_type: str) -> Iterable[Library]:
    """Return the libraries whose workers write such a key, although other programs may too."""
    return {
        library.name: library
        for library, pattern in _GENERIC_PATTERNS
        if pattern.type == key_type and pattern.matches_name(name)
    }.values()


def name_of(key: bytes) -> bytes:
    """Remove the prefix of the database, such as ``redis/15/``."""
    return key.split(b"/", 2)[-1]


@cache
def _identifying_keys(known_libraries: frozenset[str]) -> KeyKind:
    """Return the keys that identify any library other than the known libraries."""

    def patterns_of(library: Library) -> Iterable[KeyPattern]:
        if library.name in known_libraries:
            return ()
        patterns = library.keys + library.idle_keys + library.worker_keys + library.shared_keys
        return [pattern for pattern in patterns if not pattern.is_generic]

    return KeyKind(patterns_of)
