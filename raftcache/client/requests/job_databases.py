"""Asks the cluster which Redis databases hold jobs, so that a bulk action can spare them."""

from typing import Any, Final, NamedTuple

from raftcache.common.formats.redis_databases import databases_at, job_databases_of
from raftcache.errors import BadRequest, Unreachable, Unsupported

from . import maps, specs
from .steps import REQUESTS, Steps, Within

_OUTDATED_REPLIES_MAX: Final = 50


class Databases(NamedTuple):
    """The numbers of the databases that have jobs under a prefix, and of those without any key."""

    with_jobs: set[int]
    empty: list[int]


def find_job_databases(prefix: bytes, seconds: float, namespace: bytes = b"") -> Steps[Databases]:
    """Return the databases of ``never_evict``, and those with keys of a job library.

    Only the keys with ``prefix`` count. ``namespace`` is what the client puts before each key.
    """
    found: set[int] = set()
    if not (databases := databases_at(namespace + prefix)):
        return Databases(found, [])
    fields: maps.NodeRequest = {"topic": "jobs", "prefix": prefix}
    while True:
        try:
            page = yield from _inspect(fields, seconds)
        except (BadRequest, Unsupported):
            return Databases((yield from _ask_older_node(seconds)).intersection(databases), [])
        found.update(page["databases"])
        if page["next"] is None:
            return Databases(found, page["empty"])
        fields = {**fields, "after": page["next"].removeprefix(namespace)}


def _inspect(fields: maps.NodeRequest, seconds: float) -> Steps[dict[str, Any]]:
    """Return a page that reflects all acknowledged writes.

    Any node answers ``inspect``, even while it replays its log. A read finds the leader, and tells
    the revision that the page must have.
    """
    revisions = []
    for _ in range(_OUTDATED_REPLIES_MAX):
        read = yield Within(REQUESTS.page(fields["prefix"], limit=1, keys_only=True), seconds)
        revisions.append(read.at_rev)
        page: dict[str, Any] = yield Within(specs.ask("inspect", fields=fields), seconds)
        if page["store_rev"] >= revisions[0]:
            return page
    raise Unreachable("only a node that is behind answers: try again later", is_write=True)


def _ask_older_node(seconds: float) -> Steps[set[int]]:
    """Compatibility with 1.1.0: its nodes lack the topic, and only search a part of the keys."""
    listed = yield Within(specs.ask("redis_list"), seconds)
    status = yield Within(specs.ask("status"), seconds)
    found = {each["database"] for each in status.get("jobs", {}).get("unprotected", ())}
    return found.union(job_databases_of(listed.get("never_evict", ())))
