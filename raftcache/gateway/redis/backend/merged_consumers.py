"""Merges the commands of several consumers of one group into one operation, and splits its result.

Concurrent deliveries and acknowledgements change the same few pages of their stream. The nodes
rewrite these pages once for a merged operation, instead of once for each command.
"""

from collections.abc import Hashable, Iterator, Sequence
from itertools import chain, islice, repeat
from typing import Any, Final

from msgspec.structs import replace

from raftcache.client.raw import Operation, Result
from raftcache.errors import TooLarge, with_outcome
from raftcache.store.collections.actions import ELEMENTS_MAX, Acknowledge, Deliver

ENTRIES_MAX: Final = 100
"""A command for more entries gains little, and is not merged."""
_COMMANDS_MAX: Final = ELEMENTS_MAX // ENTRIES_MAX
_MERGEABLE: Final = frozenset({Acknowledge, Deliver})
_NOT_SERVED: Final[Result] = {
    "ok": False,
    "error": TooLarge.code,
    "message": with_outcome("other consumers have filled the reply", "no"),
}
"""The queue retries a pop with this result."""


def may_merge(operations: list[Operation]) -> bool:
    """Return whether any operation belongs to a consumer. For speed, no loop is in Python."""
    return not _MERGEABLE.isdisjoint([type(op["action"]) for op in operations if "action" in op])


class MergedConsumers:
    """The operations of a request. Each of ``commands`` has the operations of one connection.

    A command moves only ahead of other consumers' commands, which are concurrent with it.
    """

    def __init__(self, commands: Sequence[list[Operation]]) -> None:
        self._commands = commands
        self._merges: list[list[int]] = []
        """The positions of the commands that are merged, in the order of the request."""
        joinable: dict[Hashable, list[int]] = {}
        for position, operations in enumerate(commands):
            kind = _kind_of(operations)
            if kind is None:
                joinable.clear()
                self._merges.append([position])
            elif kind in joinable and len(joinable[kind]) < _COMMANDS_MAX:
                joinable[kind].append(position)
            else:
                joinable[kind] = [position]
                self._merges.append(joinable[kind])

    def operations(self) -> list[Operation]:
        """Return the operations to send."""
        operations = []
        for positions in self._merges:
            first = self._commands[positions[0]]
            if len(positions) == 1:
                operations += first
            else:
                operations.append(first[0] | {"action": _merged(self._actions(positions))})
        return operations

    def split(self, results: list[Result]) -> list[Result]:
        """Return a result for each operation of the commands, in their original order."""
        own: dict[int, list[Result]] = {}
        rest = iter(results)
        for positions in self._merges:
            if len(positions) == 1:
                own[positions[0]] = list(islice(rest, len(self._commands[positions[0]])))
            else:
                parts = _split(self._actions(positions), next(rest))
                own.update(zip(positions, ([part] for part in parts), strict=True))
        return list(chain.from_iterable(map(own.__getitem__, range(len(own)))))

    def _actions(self, positions: list[int]) -> list[Any]:
        return [self._commands[position][0]["action"] for position in positions]


def _kind_of(operations: list[Operation]) -> Hashable:
    """Return what commands must have in common to be merged, or None if this command can't be."""
    if len(operations) != 1 or "quiet" in operations[0]:
        return None
    action = operations[0].get("action")
    if type(action) is Acknowledge and len(action.members) <= ENTRIES_MAX:
        return operations[0]["key"], action.group
    if type(action) is Deliver and action.after is None and 0 < (action.limit or 0) <= ENTRIES_MAX:
        return operations[0]["key"], action.group, action.limit, action.no_ack
    return None


def _merged(actions: list[Any]) -> Any:
    first = actions[0]
    if type(first) is Acknowledge:
        ids = [entry_id for action in actions for entry_id in action.members]
        return Acknowledge(first.group, ids, reports_missing=True)
    others = [action.consumer for action in actions[1:]]
    return replace(first, limit=first.limit * len(actions), others=others)


def _split(actions: list[Any], result: Result) -> Iterator[Result]:
    if not result["ok"] or result["unmet"]:
        return repeat(result, len(actions))
    split = _acknowledgements if type(actions[0]) is Acknowledge else _deliveries
    return split(actions, result)


def _acknowledgements(actions: list[Acknowledge], result: Result) -> Iterator[Result]:
    missing = set(result["numbers"])
    end = 0
    for action in actions:
        start, end = end, end + len(action.members)
        yield result | {"count": end - start - len(missing.intersection(range(start, end)))}


def _deliveries(actions: list[Any], result: Result) -> Iterator[Result]:
    share = actions[0].limit
    for start in range(0, share * len(actions), share):
        ids, values = (result[name][start : start + share] for name in ("members", "values"))
        is_served = ids or not result["remaining"]
        yield (
            result | {"count": len(ids), "members": ids, "values": values}
            if is_served
            else _NOT_SERVED
        )
