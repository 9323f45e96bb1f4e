"""Recognizes the keys of Celery, RQ, Dramatiq, Huey, BullMQ and Sidekiq.

Key names in this module are as Redis clients see them, without the database prefix.
"""

import re
from collections.abc import Iterable, Sequence
from itertools import islice
from typing import Final, NamedTuple

from ..operations import REDIS_ENTRIES_MAX, WaitingCount


class KeyPattern(NamedTuple):
    """A kind of key that only one job system writes."""

    system: str
    type: str
    marker: bytes
    """A substring of every matching key name, used as a fast filter."""
    before: bytes = b""
    """A regular expression for the text before the marker."""
    after: bytes = b""
    """A regular expression for the text after the marker."""
    element: bytes = b""
    """A regular expression that elements must match, for key names that are too generic."""

    def matches(self, name: bytes, key_type: str, element: bytes) -> bool:
        """Return whether a key is of this kind."""
        if key_type != self.type or self.marker not in name:
            return False
        whole_name = self.before + re.escape(self.marker) + self.after
        return bool(re.fullmatch(whole_name, name, re.DOTALL) and re.search(self.element, element))


_ANY: Final = rb".*"
_NAMESPACE: Final = rb"(.*:)?"
_UUID: Final = rb"[0-9a-f-]{36}"
_SIDEKIQ_JOB: Final = rb'"jid": ?"'

KEY_PATTERNS: Final = (
    KeyPattern("Celery", "list", b"celery"),
    KeyPattern("Celery", "set", b"_kombu.binding.", _ANY, _ANY),
    KeyPattern("Celery", "string", b"celery-task-meta-", after=_ANY),
    KeyPattern("Celery", "string", b"celery-task-meta-", _ANY, _UUID),
    KeyPattern("RQ", "list", b"rq:queue:", after=_ANY),
    KeyPattern("RQ", "hash", b"rq:job:", after=_ANY),
    KeyPattern("RQ", "set", b"rq:workers"),
    KeyPattern("Dramatiq", "list", b"dramatiq:", after=_ANY),
    KeyPattern("Dramatiq", "zset", b":__heartbeats__", _ANY),
    KeyPattern("Huey", "list", b"huey.redis.", after=_ANY),
    KeyPattern("Huey", "zset", b"huey.", after=rb"(redis|schedule)\..*"),
    KeyPattern("Huey", "hash", b"huey.results.", after=_ANY),
    KeyPattern("BullMQ", "hash", b"bull:", after=rb".+:meta"),
    KeyPattern("BullMQ", "list", b"bull:", after=rb".+:wait"),
    KeyPattern("BullMQ", "string", b":stalled-check", _ANY),
    KeyPattern("BullMQ", "zset", b":marker", rb"[^:]*:.+", element=rb"\A[01]\Z"),
    KeyPattern("Sidekiq", "list", b"queue:", _NAMESPACE, _ANY, _SIDEKIQ_JOB),
    KeyPattern("Sidekiq", "zset", b"schedule", _NAMESPACE, element=_SIDEKIQ_JOB),
    KeyPattern("Sidekiq", "zset", b"retry", _NAMESPACE, element=_SIDEKIQ_JOB),
)
MARKERS: Final = tuple(dict.fromkeys(pattern.marker for pattern in KEY_PATTERNS))
"""Each recognized name contains a marker. With default settings, most names begin with it."""

DRAMATIQ_MESSAGES_SUFFIX: Final = b".msgs"
"""Each Dramatiq list has a hash with this suffix. Dramatiq's workers poll instead of blocking."""
REPORTED_BYTES_MAX: Final = 64 << 10
"""The maximum total size of the key names in a gateway's report of waiting workers."""
_CELERY_SEPARATOR: Final = b"\x06\x16"
_BOOKKEEPING_LISTS: Final = re.compile(
    rb":(active|paused|logs|intermediate|rtt|metrics:\w+:data)\Z"
    rb"|\.pidbox|celery-taskset-meta-|\Ahuey\.notify\.|\Adramatiq-results:|\A[0-9a-f]{32}\Z"
)
"""The lists with running or paused jobs, logs, statistics, replies and results."""

_IDENTIFYING_KEYS: Final = (
    *KEY_PATTERNS,
    # A site is usually checked while its queues are empty, and Sidekiq then has only statistics.
    KeyPattern("Sidekiq", "string", b"stat:processed:", rb"(.*:)?", rb"\d{4}-\d\d-\d\d"),
)
_NAME_PREFIXES: Final = {
    "Celery": (b"celery", b"_kombu.", b"unacked"),
    "RQ": (b"rq:",),
    "Huey": (b"huey.",),
    "Sidekiq": (b"queue:", b"queues", b"schedule", b"retry", b"dead", b"processes"),
}
"""How the names begin after the namespace. All names of Dramatiq and of a BullMQ queue share
one prefix."""
_CELERY_BINDING: Final = b"_kombu.binding."
_CELERY_CONTROL: Final = (b"pidbox", b"celeryev")
"""The exchanges whose queues belong to one worker or monitor, and hold no tasks."""
_SIDEKIQ_BOOKKEEPING: Final = re.compile(
    rb"(\A|:)(stat:(processed|failed)(:[-\d]+)?\Z|[jh]\|)"
    rb"|:\d+:[0-9a-f]{12}(:work|:workers|-signals)?\Z"
)
"""Sidekiq's statistics and processes, which remain when its queues are empty."""
_CACHE_KEYS_MIN: Final = 10
_CACHE_BYTES_MIN: Final = 16 * 1024
CACHE_TYPES: Final = ("string", "hash")
"""The types that cached values have, and queues do not."""


class JobNames:
    """The job systems of one database, and the prefixes of their keys."""

    def __init__(self) -> None:
        self.systems: set[str] = set()
        self.prefixes: tuple[bytes, ...] = ()
        """The prefixes in their order. No prefix begins with another prefix."""

    def learn(self, name: bytes, key_type: str, members: Sequence[bytes]) -> None:
        """Take note of a key if it identifies a job system."""
        element = members[0] if members else b""
        pattern = next(
            (one for one in _IDENTIFYING_KEYS if one.matches(name, key_type, element)), None
        )
        if pattern is None:
            return
        self.systems.add(pattern.system)
        namespace = name.partition(pattern.marker)[0]
        if pattern.system not in _NAME_PREFIXES:
            self._add(namespace + b":" if pattern.before else pattern.marker)
        for prefix in _NAME_PREFIXES.get(pattern.system, ()):
            self._add(namespace + prefix)
        if pattern.marker == _CELERY_BINDING and not name.endswith(_CELERY_CONTROL):
            for binding in members:
                if queue := binding.rpartition(_CELERY_SEPARATOR)[2]:
                    self._add(namespace + queue)

    def owns(self, name: bytes, key_type: str) -> bool:
        """Return whether a key belongs to a job system. Call :meth:`learn` for all keys first."""
        if key_type == "list" and "Dramatiq" in self.systems:
            return True  # Its results are lists whose names are digests.
        return name.startswith(self.prefixes) or _SIDEKIQ_BOOKKEEPING.search(name) is not None

    def _add(self, prefix: bytes) -> None:
        if not prefix.startswith(self.prefixes):
            others = [other for other in self.prefixes if not other.startswith(prefix)]
            self.prefixes = tuple(sorted([*others, prefix]))


def seems_to_be_cache(keys: int, size_bytes: int) -> bool:
    """Return whether the other keys beside jobs are more than their locks and counters."""
    return keys >= _CACHE_KEYS_MIN or size_bytes >= _CACHE_BYTES_MIN


def job_system_of(name: bytes, key_type: str, element: bytes = b"") -> str | None:
    """Return the job system that has written a key; None for any other key.

    ``element`` is any element of a list or member of a sorted set. Sidekiq's keys are not
    recognized without it.
    """
    matching = (pattern for pattern in KEY_PATTERNS if pattern.matches(name, key_type, element))
    return next((pattern.system for pattern in matching), None)


def needs_workers(name: bytes, key_type: str) -> bool:
    """Return whether the elements of a key in a job database are jobs that could run now."""
    if name.startswith((b"queue:", b"huey.redis.")):
        return True
    if key_type == "zset":
        return name.endswith(b":prioritized")
    return not _BOOKKEEPING_LISTS.search(name.removeprefix(b"rq:queue:").removeprefix(b"dramatiq:"))


def marker_of(name: bytes) -> bytes | None:
    """Return the sorted set on which BullMQ's workers wait for the jobs in this key."""
    queue, _, state = name.rpartition(b":")
    return queue + b":marker" if state in (b"wait", b"prioritized") else None


def queue_of_waiter(name: bytes, key_type: str) -> tuple[bytes, str]:
    """Return the name and type of the job queue that a worker serves by blocking on this key.

    For example, a BullMQ worker blocks on the sorted set ``bull:mail:marker``, but its jobs are in
    the list ``bull:mail:wait``. Celery's priority lists count as their main queue.
    """
    if key_type == "zset" and name.endswith(b":marker"):
        return name.removesuffix(b":marker") + b":wait", "list"
    return name.partition(_CELERY_SEPARATOR)[0], key_type


def limit_report(waiting: Iterable[WaitingCount]) -> list[WaitingCount]:
    """Truncate a gateway's report of waiting workers to the limits for its count and size."""
    kept = []
    size = 0
    for database, name, key_type, workers in islice(waiting, REDIS_ENTRIES_MAX):
        size += len(name)
        if size > REPORTED_BYTES_MAX:
            break
        kept.append((database, name, key_type, workers))
    return kept
