"""Fills a cluster, so that a request or a transaction meets a full cache or a full job database.

Small keys with a deadline take a part of the memory, in the Redis database of the cases. After a
case has stored its own data, *ballast* takes the rest: protected copies of one list, which count
with their whole size but take no time to write or to delete.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count
from typing import Any, Final, get_args

import msgspec

from benchmarks.peers.cluster import JOB_DATABASE
from benchmarks.peers.system import ROOT
from orchestrator.hosting.config import FILE_NAME
from orchestrator.hosting.temporary import TemporaryCluster
from raftcache.limits import BATCH_OPS_MAX
from raftcache.operations import KEY_FIELDS, REDIS_PREFIXES
from raftcache.settings import Eviction
from raftcache.store.collections.actions import Push

from . import Fields
from .nodes import Nodes

EMPTY: Final = "empty"
JOBS: Final = "jobs"
STATES: Final = (EMPTY, *get_args(Eviction), JOBS)
"""The name of an eviction policy stands for a full cache with that policy."""

_MIB: Final = 1024 * 1024
FULL_BYTES: Final = 256 * _MIB
SMALL_KEYS_BYTES: Final = 96 * _MIB
"""Enough to evict for the largest write. The rest has room for the data of any case."""
_VALUE: Final = "v" * 600
_KEY_BYTES: Final = len(_VALUE) + 230
_TTL_MS: Final = 86_400_000
_FREE_BYTES: Final = 400
"""The room for the key and the overhead of the last piece of ballast."""

_DATABASE: Final = REDIS_PREFIXES[JOB_DATABASE].decode()
_BALLAST_DATABASE: Final = JOB_DATABASE - 1
"""Unlike the other database, this one is never locked by a transaction."""
_BALLAST: Final = REDIS_PREFIXES[_BALLAST_DATABASE].decode() + "ballast:"
CASE_PREFIX: Final = f"{_DATABASE}case:"
_KEY_FIELDS: Final = {*KEY_FIELDS, "keys", "prefix", "start", "end"}
_NESTED_FIELDS: Final = {"ops", "then", "do", "compare"}


@contextmanager
def shipped_cluster(state: str) -> Iterator[TemporaryCluster]:
    """Start a cluster with the shipped limits, and the settings of the cache that a state needs."""
    shipped = msgspec.yaml.decode((ROOT / FILE_NAME).read_bytes())
    shipped["cache"] |= _cache_settings(state)
    with TemporaryCluster() as site:
        file = site.folder / FILE_NAME
        settings = msgspec.yaml.decode(file.read_bytes())
        for section in ("limits", "cache", "storage"):
            settings[section] = shipped[section] | settings.get(section, {})
        file.write_bytes(msgspec.yaml.encode(settings))
        site.up()
        yield site


def _cache_settings(state: str) -> dict[str, Any]:
    if state == EMPTY:
        return {}
    if state == JOBS:
        return {
            "max_bytes": f"{2 * FULL_BYTES}B",
            "never_evict": [JOB_DATABASE, _BALLAST_DATABASE],
            "max_job_percent": 50,
        }
    return {"max_bytes": f"{FULL_BYTES}B", "never_evict": [_BALLAST], "eviction": state}


def under_prefix(request: Fields) -> Fields:
    """Return a request whose keys are moved below :data:`CASE_PREFIX`."""
    moved = dict(request)
    for name, value in request.items():
        if name in _KEY_FIELDS:
            moved[name] = list(map(_moved, value)) if name == "keys" else _moved(value)
        elif name in _NESTED_FIELDS:
            moved[name] = list(map(under_prefix, value))
    if request.get("step") == "begin":
        moved["databases"] = [JOB_DATABASE]
    return moved


def _moved(key: str) -> str:
    return CASE_PREFIX + key


class CacheState:
    """Keeps a cluster in one of :data:`STATES`. ``share`` scales the number of small keys."""

    def __init__(self, state: str, nodes: Nodes, share: float) -> None:
        self.may_refuse = state in {"none", JOBS}
        """Whether a write may be refused for lack of memory."""
        self._is_empty = state == EMPTY
        self._nodes = nodes
        self._small_keys_bytes = int(SMALL_KEYS_BYTES * share)
        self._numbers = count()

    def add_small_keys(self) -> None:
        """Store the small keys, or replace those that were evicted. No other data may exist."""
        missing = 0 if self._is_empty else (self._small_keys_bytes - self._used()) // _KEY_BYTES
        for start in range(0, missing, BATCH_OPS_MAX):
            numbers = [next(self._numbers) for _ in range(min(BATCH_OPS_MAX, missing - start))]
            fields = {"op": "set", "value": _VALUE, "ttl_ms": _TTL_MS}
            ops = [{**fields, "key": f"{_DATABASE}old:{number}"} for number in numbers]
            self._nodes.send({"op": "batch", "ops": ops})

    def add_ballast(self) -> None:
        """Use up all memory that is left."""
        if self._is_empty:
            return
        send, before = self._nodes.send, self._used()
        push = {"op": "collection", "key": _BALLAST, "type": "list"}
        send({**push, "action": Push([bytes(_MIB // 2)])})
        used = self._used()
        # The names of the copies are longer, so the last copy is left out.
        copies = range((FULL_BYTES - used) // (used - before) - 1)
        ops = [{"op": "copy", "key": _BALLAST, "target": f"{_BALLAST}{each}"} for each in copies]
        send({"op": "batch", "ops": ops})
        rest = FULL_BYTES - self._used() - _FREE_BYTES
        send({"op": "set", "key": f"{_BALLAST}rest", "value": "b" * rest})

    def remove_ballast(self) -> None:
        """Free the memory of the ballast."""
        self._nodes.send({"op": "delete_range", "prefix": _BALLAST})

    def _used(self) -> int:
        return int(self._nodes.send({"op": "status"})["sizes"]["bytes"])
