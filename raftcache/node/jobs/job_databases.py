"""The ``jobs`` topic of ``inspect``: the Redis databases that hold jobs.

Bulk actions ask this before they delete or replace keys. So unlike the search behind ``status``, it
remembers nothing that a restart would lose, and its pages together examine every key.
"""

from collections.abc import Container, Iterable
from functools import partial
from itertools import islice
from typing import Any, Final

from raftcache.common.formats.redis_databases import databases_at
from raftcache.job_systems.names import ALL_MARKERS, is_job_key, with_markers
from raftcache.operations import REDIS_PREFIXES
from raftcache.store.model.records import Span, prefix_end
from raftcache.store.state.keyspace import Keyspace

from .records import element_of, type_of

SCANNED_KEYS: Final = 10_000
EXAMINED_KEYS: Final = 500
"""A page ends after this many names that contain a marker."""


def job_databases_page(
    keyspace: Keyspace, configured: Container[int], prefix: bytes, after: bytes
) -> dict[str, Any]:
    """Return the databases that have jobs under ``prefix``, as far as one page can tell.

    A page scans a part of one database. It also looks up the default names in all of them, which
    spares most scans, and notices a library that has started during a long scan.
    """
    page: dict[str, Any] = {"databases": [], "empty": [], "next": None}
    for number in databases_at(prefix):
        database = REDIS_PREFIXES[number]
        start = max(database, prefix, key=len)
        end = prefix_end(start)
        usual = (next(keyspace.keys_in(Span(database + each, end)), b"") for each in ALL_MARKERS)
        rest = keyspace.keys_in(Span(max(start, after + b"\0"), end))
        has_jobs = partial(_has_jobs, keyspace, database)
        if number in configured or has_jobs(key for key in usual if key.startswith(start)):
            page["databases"].append(number)
        elif not any(keyspace.keys_in(Span(start, end))):
            page["empty"].append(number)
        elif page["next"] is None and (keys := list(islice(rest, SCANNED_KEYS))):
            marked = with_markers(keys, ALL_MARKERS)[:EXAMINED_KEYS]
            page["next"] = marked[-1] if len(marked) == EXAMINED_KEYS else keys[-1]
            if has_jobs(marked):
                page["databases"].append(number)
                page["next"] = end
    return page


def _has_jobs(keyspace: Keyspace, database: bytes, keys: Iterable[bytes]) -> bool:
    def first_element(name: bytes) -> bytes | None:
        record = keyspace.get(database + name)
        return None if record is None else element_of(record)

    return any(
        is_job_key(key.removeprefix(database), type_of(record), first_element)
        for key in keys
        if (record := keyspace.get(key)) is not None
    )
