"""Recognizes the databases of job systems by the names of their keys."""

from collections.abc import Iterable, Sequence
from typing import Final

from .layouts import FirstElement, library_queue_of
from .libraries import LIBRARIES, KeyPattern, Library, any_of

MARKERS: Final = tuple(dict.fromkeys(key.marker for library in LIBRARIES for key in library.keys))
"""Each recognized name contains a marker. With default settings, most names begin with it."""
_SIGNS: Final = [key for each in LIBRARIES for key in each.keys + each.idle_keys + each.evidence]
ALL_MARKERS: Final = sorted(
    {key.marker for key in _SIGNS}
    | {key.marker for each in LIBRARIES for key in each.worker_keys if not key.is_generic}
    | {prefix for each in LIBRARIES for prefix in each.prefixes}
)
"""Only names with one of these substrings are worth a call of :func:`is_job_key`."""
CACHE_TYPES: Final = ("string", "hash")
"""The types that cached values have, and queues do not."""

SAFE_IN_OUTAGES: Final = frozenset(
    each.name for each in LIBRARIES if each.own_keys or each.commands
)
"""The libraries whose connections the gateway recognizes in any database."""

_CACHE_KEYS_MIN: Final = 10
_CACHE_BYTES_MIN: Final = 16 * 1024
_OTHER_NAMES: Final = any_of(library.other_names for library in LIBRARIES)


def job_system_of(name: bytes, key_type: str, element: bytes = b"") -> str | None:
    """Return the job system that has written a key; None for any other key.

    ``element`` is any element of a list, a set or a sorted set. Keys with generic names are not
    recognized without it.
    """
    for library in LIBRARIES:
        if any(pattern.matches(name, key_type, element) for pattern in library.keys):
            return library.name
    return None


def is_job_key(name: bytes, key_type: str, first_element: FirstElement) -> bool:
    """Return whether a key identifies a job library, or is a part of one of its queues."""
    element = first_element(name) or b""
    is_sign = any(pattern.matches(name, key_type, element) for pattern in _SIGNS)
    return is_sign or library_queue_of(name, key_type, first_element) is not None


def with_markers(keys: Sequence[bytes], markers: Iterable[bytes]) -> list[bytes]:
    """Return the keys that contain any of the markers, in order. It is fast if few do."""
    all_keys = b"".join(keys)
    return sorted(
        {key for marker in markers if marker in all_keys for key in keys if marker in key}
    )


def seems_to_be_cache(keys: int, size_bytes: int) -> bool:
    """Return whether the other keys beside jobs are more than their locks and counters."""
    return keys >= _CACHE_KEYS_MIN or size_bytes >= _CACHE_BYTES_MIN


class JobNames:
    """The job systems of one database, and the prefixes of their keys."""

    def __init__(self) -> None:
        self.systems: set[str] = set()
        self.prefixes: tuple[bytes, ...] = ()
        """The prefixes in their order. No prefix begins with another prefix."""
        self._owns_all_lists = False

    def learn(self, name: bytes, key_type: str, members: Sequence[bytes]) -> None:
        """Take note of a key if it identifies a job system."""
        element = members[0] if members else b""
        for library in LIBRARIES:
            for pattern in library.keys + library.idle_keys:
                if pattern.matches(name, key_type, element):
                    self._learn_from(library, pattern, name, members)
                    return

    def owns(self, name: bytes, key_type: str) -> bool:
        """Return whether a key belongs to a job system. Call :meth:`learn` for all keys first."""
        if key_type == "list" and self._owns_all_lists:
            return True
        return name.startswith(self.prefixes) or _OTHER_NAMES.search(name) is not None

    def _learn_from(
        self, library: Library, pattern: KeyPattern, name: bytes, members: Sequence[bytes]
    ) -> None:
        self.systems.add(library.name)
        self._owns_all_lists |= library.has_arbitrary_lists
        namespace = name.partition(pattern.marker)[0]
        follows_custom_prefix = pattern.marker.startswith(b":")
        prefixes = (b":",) if follows_custom_prefix else library.prefixes
        for prefix in prefixes or (pattern.marker,):
            self._add(namespace + prefix)
        bindings = library.bindings
        if bindings and pattern.marker == bindings.marker and not name.endswith(bindings.ignored):
            for binding in members:
                if queue := binding.rpartition(bindings.separator)[2]:
                    self._add(namespace + queue)

    def _add(self, prefix: bytes) -> None:
        if not prefix.startswith(self.prefixes):
            others = [other for other in self.prefixes if not other.startswith(prefix)]
            self.prefixes = tuple(sorted([*others, prefix]))
