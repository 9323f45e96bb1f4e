"""Searches for an order of the commands on one collection that explains their replies.

The search is best-first: it extends the longest order so far. Each command with an unknown outcome
in an order is a penalty of ``_STEPS_BACK`` steps. Such commands are therefore tried only when a
reply needs them, and close to that reply.
"""

import heapq
import math
from collections.abc import Callable, Iterator, Sequence
from itertools import count
from typing import Final, NamedTuple

from .collection_model import ANY_REPLY, MISSING, State, next_states
from .history import Operation

_STEPS_BACK: Final = 8


class Found(NamedTuple):
    """The result of a search."""

    explained: bool | None
    """Whether a valid order exists, or None if the search ran out of its budget."""
    stuck: Operation | None
    """The first answer that the longest order does not explain."""
    nodes: int


class _Node(NamedTuple):
    """A prefix of a candidate order."""

    first: int
    """The prefix contains all answered commands before this position."""
    later: int
    """A bitmask of the answered commands in the prefix, counted from ``first``."""
    state: State
    unknown: int
    """A bitmask of the commands with an unknown outcome in the prefix."""

    @property
    def length(self) -> int:
        """The number of answered commands in the prefix."""
        return self.first + self.later.bit_count()

    def after(self, position: int, state: State) -> "_Node":
        """Return the order with one more answered command."""
        first, later = self.first, self.later | 1 << position - self.first
        while later & 1:
            first, later = first + 1, later >> 1
        return _Node(first, later, state, self.unknown)


def search_collection(operations: Sequence[Operation], go_on: Callable[[int], bool]) -> Found:
    """Search for as long as ``go_on``, called with the number of visited nodes, returns True."""
    by_call = sorted(operations, key=lambda operation: operation.call_ns)
    answered = [operation for operation in by_call if operation.outcome == "ok"]
    unknown = [command for command in by_call if command.outcome == "unknown" and command.mutates]
    longest = _Node(0, 0, MISSING, 0)
    waiting = [(0, 0, longest)]
    numbers = count(1)
    seen: dict[tuple[int, int, State], list[int]] = {}
    nodes = 0
    while waiting:
        node = heapq.heappop(waiting)[2]
        if node.first == len(answered):
            return Found(True, None, nodes)
        used = seen.setdefault(node[:3], [])
        if any(fewer & node.unknown == fewer for fewer in used):
            continue
        used.append(node.unknown)
        nodes += 1
        if not go_on(nodes):
            return Found(None, None, nodes)
        longest = max(longest, node, key=lambda candidate: candidate.length)
        for child in _children(node, answered, unknown):
            rank = _STEPS_BACK * child.unknown.bit_count() - child.length
            heapq.heappush(waiting, (rank, -next(numbers), child))
    stuck = [answered[position] for position in _possible_next(longest, answered)]
    return Found(False, min(stuck, key=lambda operation: operation.return_ns or 0), nodes)


def _possible_next(node: _Node, answered: Sequence[Operation]) -> Iterator[int]:
    """Yield the positions of the commands that may come next in the linearization.

    A remaining command may come next unless another remaining command returned before it was sent.
    """
    returned_ns = math.inf
    for position in range(node.first, len(answered)):
        if answered[position].call_ns > returned_ns:
            return
        if not node.later >> position - node.first & 1:
            returned_ns = min(returned_ns, answered[position].return_ns or 0)
            yield position


def _children(
    node: _Node, answered: Sequence[Operation], unknown: Sequence[Operation]
) -> list[_Node]:
    children = []
    returned_ns = math.inf
    for position in _possible_next(node, answered):
        operation = answered[position]
        returned_ns = min(returned_ns, operation.return_ns or 0)
        for state in next_states(node.state, operation.args.command, operation.result.reply):
            if not operation.mutates:  # A read that fits now gains nothing by coming later.
                return [node.after(position, state)]
            children.append(node.after(position, state))
    for position, operation in enumerate(unknown):
        if operation.call_ns <= returned_ns and not node.unknown >> position & 1:
            children += [
                node._replace(state=state, unknown=node.unknown | 1 << position)
                for state in next_states(node.state, operation.args.command, ANY_REPLY)
            ]
    return children
