"""Counts, for each queue, the open connections that have asked it for a job.

A busy worker sends no pop, but it keeps the connection on which it has taken its job.
"""

from collections.abc import Iterable
from typing import Final, NamedTuple

from raftcache.client.raw import Operation
from raftcache.gateway.redis.commands.effects import flattened
from raftcache.job_systems.queues import REPORTED_BYTES_MAX, has_replies
from raftcache.operations import REDIS_ENTRIES_MAX, ConnectedCount
from raftcache.store.collections import actions

from .callers import Caller

TAKING_ACTIONS: Final = frozenset({actions.Pop, actions.Deliver})
_ADDING_ACTIONS: Final = (actions.Push, actions.PutScores, actions.AddEntry)


class Source(NamedTuple):
    """A key from which a client takes jobs. Only a stream has a ``group``."""

    key: bytes
    type: str
    group: bytes = b""

    @property
    def size(self) -> int:
        """The total length of the key and the group name."""
        return len(self.key) + len(self.group)


class ConnectedWorkers:
    """The workers at one gateway, for as many queues as fit into a report."""

    def __init__(self) -> None:
        self._callers: dict[Source, set[Caller]] = {}
        self._size = 0
        self._uncounted: set[Caller] = set()
        """The clients that have asked a queue for which there was no room."""

    def note(self, caller: Caller, source: Source) -> None:
        """Record that a client asks for a job."""
        if source in self._callers:
            self._callers[source].add(caller)
        elif source.type != "list" or not has_replies(_database_and_name(source.key)[1]):
            self._add_source(caller, source)

    def note_operation(self, caller: Caller, operation: Operation) -> None:
        """Record that a client asks for a job, if the operation is a pop or a delivery."""
        if type(operation.get("action")) in TAKING_ACTIONS:
            self.note(caller, _source_of(operation))

    def note_scripts(
        self, scripts: Iterable[tuple[Caller, Iterable[bytes]]], writes: list[Operation]
    ) -> None:
        """Attribute the merged writes of several scripts by the keys that each script declares.

        If jobs were also added to a key, then a script that declares the key may be a producer's.
        """
        taken, added = {}, set()
        for operation in flattened(writes):
            action_type = type(operation.get("action"))
            if action_type in TAKING_ACTIONS:
                taken[_database_and_name(operation["key"])[1]] = _source_of(operation)
            elif action_type in _ADDING_ACTIONS:
                added.add(operation["key"])
        for caller, names in scripts:
            for name in taken.keys() & names:
                if taken[name].key not in added:
                    self.note(caller, taken[name])

    def count(self) -> list[ConnectedCount] | None:
        """Forget closed connections and count the workers. Return None if the count is partial."""
        self._callers = {
            source: connected
            for source, callers in self._callers.items()
            if (connected := _connected(callers))
        }
        self._size = sum(source.size for source in self._callers)
        self._uncounted = _connected(self._uncounted)
        if self._uncounted:
            return None
        return [
            (*_database_and_name(source.key), source.type, source.group, len(callers))
            for source, callers in self._callers.items()
        ]

    def _add_source(self, caller: Caller, source: Source) -> None:
        size = self._size + source.size
        if len(self._callers) < REDIS_ENTRIES_MAX and size <= REPORTED_BYTES_MAX:
            self._callers[source] = {caller}
            self._size = size
        else:
            self._uncounted.add(caller)


def _source_of(operation: Operation) -> Source:
    return Source(operation["key"], operation["type"], getattr(operation["action"], "group", b""))


def _connected(callers: set[Caller]) -> set[Caller]:
    return {caller for caller in callers if not caller.departure.done()}


def _database_and_name(key: bytes) -> tuple[int, bytes]:
    _, database, name = key.split(b"/", 2)
    return int(database), name
