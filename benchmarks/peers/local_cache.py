"""The store and the eviction code of a node within the process, to count misses."""

from collections.abc import Iterable, Sequence
from types import SimpleNamespace
from typing import Any

from raftcache.node.memory.evictor import Evictor
from raftcache.node.memory.kept_keys import KeptKeys
from raftcache.node.memory.key_usage import KeyUsage
from raftcache.node.scheduler import Scheduler
from raftcache.settings import Eviction, LimitSettings
from raftcache.store.machine import StateMachine
from raftcache.store.model.commands import (
    COMMAND_VERSION,
    Command,
    RaiseVersion,
    Set,
    encode_commands,
)


def key_of(number: int) -> bytes:
    """Return the name of a key of the trace."""
    return b"key:%010d" % number


class LocalCache:
    """The store and the evictor of a leader, without a log."""

    def __init__(self, policy: Eviction, cache_bytes: int) -> None:
        self.store = StateMachine()
        self._apply([RaiseVersion(COMMAND_VERSION)])
        self._limits = LimitSettings(cache_bytes=cache_bytes, eviction=policy)
        self.change_leader()

    def change_leader(self) -> None:
        """Forget what only the leader knows."""
        raft = SimpleNamespace(is_leader=True)
        node: Any = SimpleNamespace(store=self.store, limits=self._limits, raft=raft, server_id="n")
        node.scheduler = Scheduler(10)
        self._usage = KeyUsage(node)
        self._evictor = Evictor(node, self._usage)
        self._usage.on_tick()

    def replay(self, requests: Iterable[tuple[bytes, bytes]]) -> int:
        """Read each key, and set it to its value if it is missing; return the misses."""
        misses = 0
        for key, value in requests:
            if self.store.find(key) is None:
                misses += 1
                self._set(Set(key, value))
            else:
                self._usage.on_read(key)
        return misses

    def _set(self, command: Set) -> None:
        store = self.store
        evictor = self._evictor
        while (excess := store.data_bytes + command.growth(store) - self._limits.cache_bytes) > 0:
            evictor.begin_turn()
            evictions, _ = evictor.choose(excess, KeptKeys())
            self._apply(evictions)
            evictor.forget(evictions)
        self._apply([command])
        self._usage.on_tick()

    def _apply(self, commands: Sequence[Command]) -> None:
        self.store.apply(self.store.last_applied + 1, encode_commands(commands, 0))
