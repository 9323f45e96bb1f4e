"""Finds the names of all keys of a job system from the few keys that identify it."""

import re
from collections.abc import Sequence
from typing import Final

from raftcache.common.job_systems import KEY_PATTERNS, KeyPattern

_PATTERNS: Final = (
    *KEY_PATTERNS,
    # A site is usually checked while its queues are empty, and Sidekiq then has only statistics.
    KeyPattern("Sidekiq", "string", b"stat:processed:", rb"(.*:)?", rb"\d{4}-\d\d-\d\d"),
)
_PREFIXES: Final = {
    "Celery": (b"celery", b"_kombu.", b"unacked"),
    "RQ": (b"rq:",),
    "Huey": (b"huey.",),
    "Sidekiq": (b"queue:", b"queues", b"schedule", b"retry", b"dead", b"processes"),
}
"""How the names begin after the namespace. All names of Dramatiq and of a BullMQ queue share
one prefix."""
_CELERY_BINDING: Final = b"_kombu.binding."
_CELERY_SEPARATOR: Final = b"\x06\x16"
_CELERY_CONTROL: Final = (b"pidbox", b"celeryev")
"""The exchanges whose queues belong to one worker or monitor, and hold no tasks."""
_BOOKKEEPING: Final = re.compile(
    rb"(\A|:)(stat:(processed|failed)(:[-\d]+)?\Z|[jh]\|)"
    rb"|:\d+:[0-9a-f]{12}(:work|:workers|-signals)?\Z"
)
"""Sidekiq's statistics and processes, which remain when its queues are empty."""


class JobNames:
    """The job systems of one database, and the prefixes of their keys."""

    def __init__(self) -> None:
        self.systems: set[str] = set()
        self.prefixes: tuple[bytes, ...] = ()
        """The prefixes in their order. No prefix begins with another prefix."""

    def learn(self, name: bytes, key_type: str, members: Sequence[bytes]) -> None:
        """Take note of a key if it identifies a job system."""
        element = members[0] if members else b""
        pattern = next((one for one in _PATTERNS if one.matches(name, key_type, element)), None)
        if pattern is None:
            return
        self.systems.add(pattern.system)
        namespace = name.partition(pattern.marker)[0]
        if pattern.system not in _PREFIXES:
            self._add(namespace + b":" if pattern.before else pattern.marker)
        for prefix in _PREFIXES.get(pattern.system, ()):
            self._add(namespace + prefix)
        if pattern.marker == _CELERY_BINDING and not name.endswith(_CELERY_CONTROL):
            for binding in members:
                if queue := binding.rpartition(_CELERY_SEPARATOR)[2]:
                    self._add(namespace + queue)

    def owns(self, name: bytes, key_type: str) -> bool:
        """Return whether a key belongs to a job system. Call :meth:`learn` for all keys first."""
        if key_type == "list" and "Dramatiq" in self.systems:
            return True  # Its results are lists whose names are digests.
        return name.startswith(self.prefixes) or _BOOKKEEPING.search(name) is not None

    def _add(self, prefix: bytes) -> None:
        if not prefix.startswith(self.prefixes):
            others = [other for other in self.prefixes if not other.startswith(prefix)]
            self.prefixes = tuple(sorted([*others, prefix]))
