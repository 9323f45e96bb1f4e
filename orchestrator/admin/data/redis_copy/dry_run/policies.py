"""The eviction policies of Redis and of a cluster, in terms that allow a comparison."""

from enum import IntEnum
from typing import Final, NamedTuple, cast

from raftcache.settings import Eviction

from .....units import format_size
from ..findings import Findings
from ..optional_commands import Check
from ..server import RedisServer, as_mapping


class Scope(IntEnum):
    """The keys that a policy may evict. Each scope includes the lower scopes."""

    NONE = 0
    VOLATILE = 1
    ALL_KEYS = 2

    def includes(self, *, expires: bool) -> bool:
        """Return whether a key with or without a time to live may be evicted."""
        return self >= (Scope.VOLATILE if expires else Scope.ALL_KEYS)

    def __str__(self) -> str:
        """Return the keys in words that can follow "evicts"."""
        return ("nothing", "keys with a time to live", "any key")[self]


_SCOPES: Final = {
    "noeviction": Scope.NONE,
    "none": Scope.NONE,
    "volatile": Scope.VOLATILE,
    "allkeys": Scope.ALL_KEYS,
}


def scope_of(policy: Eviction) -> Scope:
    """Return the keys that a policy of the cluster may evict."""
    return _SCOPES[policy.partition("-")[0]]


class RedisPolicy(NamedTuple):
    """What a Redis server does when its memory is full."""

    name: str
    max_bytes: int
    """The value of ``maxmemory``. 0 means that there is no limit, so the policy has no effect."""
    has_evicted: bool

    @property
    def scope(self) -> Scope:
        """The keys that the server may evict."""
        return _SCOPES[self.name.partition("-")[0]] if self.max_bytes else Scope.NONE

    @property
    def closest(self) -> Eviction:
        """The policy of a cluster that may evict the same keys, in the most similar order."""
        if self.scope is Scope.NONE:
            return "none"
        keys, _, order = self.name.partition("-")
        return cast("Eviction", f"{keys}-{'lfu' if order == 'lfu' else 'lru'}")

    def __str__(self) -> str:
        """Return the behaviour in a clause."""
        if not self.max_bytes:
            return "Redis has no maxmemory, so it evicts nothing"
        return f"Redis evicts {self.scope} at {format_size(self.max_bytes)} ({self.name})"


def read_policy(server: RedisServer, findings: Findings) -> RedisPolicy | None:
    """Return the policy of a server, or None if it is unknown."""
    if (evicted_keys := server.info("stats").get("evicted_keys")) is None:
        findings.unknown(Check.PAST_EVICTIONS)
    if server.is_replica():
        findings.could_not_check("the eviction policy of the master, because this is a replica")
        return None
    if (settings := _memory_settings(server)) is None:
        findings.unknown(Check.EVICTION_POLICY)
        return None
    name, max_bytes = settings
    if name.partition("-")[0] not in _SCOPES:
        findings.could_not_check(f"which keys Redis may evict, because {name} is an unknown policy")
        return None
    return RedisPolicy(name, max_bytes, has_evicted=evicted_keys not in {None, "0"})


def _memory_settings(server: RedisServer) -> tuple[str, int] | None:
    facts = server.info("memory")
    name, limit = facts.get("maxmemory_policy", ""), facts.get("maxmemory", "")
    if not (name and limit):
        reply = server.read("CONFIG", "GET", "maxmemory*")
        settings = as_mapping(reply) if isinstance(reply, list) else {}
        name = name or settings.get(b"maxmemory-policy", b"").decode(errors="replace")
        limit = limit or settings.get(b"maxmemory", b"").decode(errors="replace")
    return (name, int(limit)) if name and limit.isdecimal() else None
