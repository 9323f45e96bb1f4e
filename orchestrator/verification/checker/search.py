"""The moves of one key in time, and the possible next moves at a node of the search.

A node has passed some returns. Its next move is made just in time: because the operation that
returns next must be linearized, or something before it.

- A read that fits is linearized at once, because it changes nothing.
- A node is abandoned when an open read needs a revision that the key has passed.
- **An optional move must affect the next move.** If the next move leads to the same state without
it, the shorter order is tried instead. So a write with unknown outcome is tried only where an
answer needs it.
- **An optional increment waits until a sum needs it.** An increment above every number that an open
answer needs can be made later: open operations can come before it, or overwrite it. This doesn't
hold if an open answer needs some other number without saying which: an increment that was out of
range, or a condition that failed (seed 7002323).

Searches for a linearization of one key's operations (the Wing-Gong-Lowe algorithm).

A node of the search is the number of returns passed, the set of open operations that are
linearized, and the state. The search is depth-first, and visits each node once, or again if fewer
optional moves were used on the way.

The first attempt counts the optional moves exactly and has a small budget. If it fails, the second
one lets optional moves be used any number of times, so that each node is really visited once. This
allows more than the history does: if there is still no linearization, there is none. If the second
attempt finds one that used too many optional moves, which is rare, the third one counts exactly,
without the small budget.

Looks for a contradiction among the few operations near the point where a search is stuck.

To rule out every possible effect of operations with unknown outcome, back to the start of a long
history, takes very long. A handful of answers is often enough to show that there is no
linearization. So a search without progress asks here. All other answers are ignored, as in
``shrink``: every linearization of the whole history remains valid then. So if these few have none,
the whole history has none. If they have one, nothing is known.
"""

import heapq
from bisect import bisect_right
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

import msgspec

from .history import Operation
from .model import (
    ANYTHING,
    INITIAL,
    UNKNOWN,
    AddFloat,
    AnyValue,
    Append,
    Change,
    Conflict,
    Increment,
    ModelStep,
    NotCounted,
    State,
    TransactionPart,
    Value,
)
from .moves import Move, Moves, OptionalMove, moves_of

_HIGH = 2**64
"""Above every revision."""


class Node(NamedTuple):
    """The state of the search after some moves."""

    position: int
    """How many returns are passed."""
    mask: int
    """A bit for each open required move that is linearized."""
    used: int
    """Packed counters of the used optional moves, one for each pool."""
    overdrawn: bool
    """Whether more optional moves were used than there are. Only possible if ``generous``."""
    state: State
    before: State | None
    """The state before the last move, if that was an optional one."""


ROOT = Node(0, 0, 0, False, INITIAL, None)


class _OpenMove(NamedTuple):
    """A required move while it is open, as a tuple for fast unpacking in the inner loops."""

    bit: int
    take: Callable[[State], State | None]
    low: int
    """For a change with a known revision: the revision that the key must have reached. 0 for other
    changes, -1 for reads."""
    revision: int
    """The revision that a change makes, or that a read needs. Very high if it is not known."""
    number: int | None
    """The number that the key must hold before, if any."""
    needs_revision: bool
    """Whether the move needs a certain revision, with any value."""
    needs_another: bool
    """Whether the move needs some number without saying which."""


class _Open(NamedTuple):
    """The open moves when a move returns: called, and not returned yet."""

    reads: tuple[_OpenMove, ...]
    changes: tuple[_OpenMove, ...]


class _Pool(msgspec.Struct, frozen=True):
    """Equal optional moves, and the position of their counter in the packed number."""

    possible: OptionalMove
    shift: int
    mask: int
    exact: bool
    """Whether no more may be used than there are."""


class SearchState:
    """The moves of one key. It holds nothing about the progress of the search."""

    def __init__(self, moves: Moves, *, generous: bool) -> None:
        """Prepare the moves.

        Args:
            moves: the moves of one key.
            generous: let optional moves be used any number of times after the first one's call.
        """
        self._generous = generous
        # If numbers can also decrease, a sum may be reached from above.
        self._rising = all(_rises(p.step) for p in moves.optional)
        # With unlimited increments, every number would be reachable.
        self._capped = self._rising and not any(_needs_another(m.step) for m in moves.required)
        self.returns: list[tuple[int, Move]] = []
        """The required moves with their bits, in the order of their returns."""
        self._open: list[_Open] = []
        self._guards = 0
        self._accounted = 0
        self._anywhere: list[_Pool] = []
        self._by_value: dict[Value, list[_Pool]] = {}
        self._by_revision: dict[int, list[_Pool]] = {}
        self._lay_out(moves.required)
        self._fill_pools(moves.optional)
        self._revisions = sorted(self._by_revision)
        self.has_options = bool(moves.optional)

    def _lay_out(self, required: Sequence[Move]) -> None:
        """Record the open moves at each return, and give each move a bit while it is open."""
        # At equal times, calls come first: such operations count as concurrent.
        events = sorted(
            [(move.call_ns, 0, i) for i, move in enumerate(required)]
            + [(move.return_ns, 1, i) for i, move in enumerate(required)]
        )
        free = list(range(len(required)))
        bits: dict[int, int] = {}
        reads: dict[int, _OpenMove] = {}
        changes: dict[int, _OpenMove] = {}
        for _time, returns, i in events:
            move = required[i]
            side = reads if move.reads else changes
            if not returns:
                bits[i] = heapq.heappop(free)
                side[i] = _open_move(1 << bits[i], move)
                continue
            self.returns.append((1 << bits[i], move))
            self._open.append(_Open(tuple(reads.values()), tuple(changes.values())))
            del side[i]
            heapq.heappush(free, bits.pop(i))

    def _fill_pools(self, optional: Sequence[OptionalMove]) -> None:
        """Group the optional moves by what they need, so that few are tried at each node."""
        shift = 0
        for possible in optional:
            step = possible.step
            if possible.once:
                pool = _Pool(possible, 0, 0, exact=False)
            else:
                width = len(possible.calls_ns).bit_length()
                # An unlimited supply of increments would lead to infinitely many states.
                exact = not self._generous or (_counts(step) and not self._capped)
                pool = _Pool(possible, shift, (1 << width) - 1, exact)
                self._guards |= 1 << (shift + width)
                if exact:
                    self._accounted |= pool.mask << shift
                shift += width + 1
            if step.revision is not None:
                self._by_revision.setdefault(step.revision, []).append(pool)
            elif not isinstance(step.value, AnyValue):
                self._by_value.setdefault(step.value, []).append(pool)
            else:
                self._anywhere.append(pool)

    def advance(self, node: Node) -> Node:
        """Pass the returns of linearized moves, and of reads that fit the state."""
        position, mask, used, overdrawn, state, before = node
        returns = self.returns
        while position < len(returns):
            bit, move = returns[position]
            if mask & bit:
                mask ^= bit
            elif move.reads and move.step.take(state) is state:
                before = None
            else:
                break
            position += 1
        return Node(position, mask, used, overdrawn, state, before)

    def absorb(self, node: Node) -> tuple[Node, list[Node]] | int:
        """Linearize the open reads that fit.

        Returns:
            The node with them, and the nodes that follow if a read determines an unknown revision.
                If an open read can never fit any more, the position of its return instead.
        """
        position, mask, used, overdrawn, state, before = node
        settling: list[tuple[int, State]] = []
        floor = state[2]
        for bit, take, _low, revision, _, _, _ in self._open[position].reads:
            if mask & bit:
                continue
            after = take(state)
            if after is state:
                mask |= bit
                before = None
            elif after is not None:
                settling.append((bit, after))
            elif revision <= floor:
                return self._position(bit, position)
        settled = [
            Node(position, mask | bit, used, overdrawn, after, None) for bit, after in settling
        ]
        return Node(position, mask, used, overdrawn, state, before), settled

    def _position(self, bit: int, position: int) -> int:
        """Return the position of an open move's return."""
        while self.returns[position][0] != bit:
            position += 1
        return position

    def changes(self, node: Node) -> list[Node]:
        """Return the nodes after one more required change, that which returns next last."""
        position, mask, used, overdrawn, state, before = node
        nodes: list[Node] = []
        now: Node | None = None
        returning = self.returns[position][0]
        floor = state[2]
        for bit, take, low, revision, _, _, _ in self._open[position].changes:
            # `take` would refuse a wrong revision too, but it is slower.
            if mask & bit or not low <= floor < revision:
                continue
            after = take(state)
            if after is None or (before is not None and take(before) == after):
                continue
            then = Node(position, mask | bit, used, overdrawn, after, None)
            if bit == returning:
                now = then
            else:
                nodes.append(then)
        if now is not None:
            nodes.append(now)
        return nodes

    def options(self, node: Node) -> list[Node]:
        """Return the nodes after one more optional move."""
        position, mask, used, overdrawn, state, before = node
        nodes: list[Node] = []
        now_ns = self.returns[position][1].return_ns
        for pool in self._pools_for(state):
            step = pool.possible.step
            calls = pool.possible.calls_ns
            if not pool.mask:  # Whatever it takes away is never there again.
                after = step.take(state) if calls[0] <= now_ns else None
                if after is not None and (before is None or step.take(before) != after):
                    nodes.append(Node(position, mask, used, overdrawn, after, state))
                continue
            count = (used >> pool.shift) & pool.mask
            lacks = count == len(calls) or calls[count] > now_ns
            if lacks and (pool.exact or calls[0] > now_ns):
                continue
            after = step.take(state)
            if after is None or after == state:
                continue
            if isinstance(step, Increment) and self._can_wait(node, after):
                continue
            if before is None or step.take(before) != after:
                more = used if lacks else used + (1 << pool.shift)
                nodes.append(Node(position, mask, more, overdrawn or lacks, after, state))
        return nodes

    def _can_wait(self, node: Node, after: State) -> bool:
        """Return whether an optional increment leads above every number that is needed now."""
        before, revision, _floor = node.state
        value = after[0]
        if not self._rising or before is None or not isinstance(value, int):
            return False
        open_moves = [
            move
            for moves in self._open[node.position]
            for move in moves
            if not node.mask & move.bit
        ]
        if any(move.needs_another for move in open_moves):
            return False
        # It may be needed for its revision, but then one is enough.
        if revision is not None and (
            self._by_revision or any(move.needs_revision for move in open_moves)
        ):
            return False
        return all(move.number is None or move.number < value for move in open_moves) and not any(
            isinstance(wanted, int) and wanted >= value for wanted in self._by_value
        )

    def _pools_for(self, state: State) -> list[_Pool]:
        """Return the optional moves that the state may allow."""
        value, revision, floor = state
        pools = self._anywhere + self._by_value.get(value, [])
        if value is UNKNOWN:
            pools += [pool for of_value in self._by_value.values() for pool in of_value]
        if revision is not None:
            return pools + self._by_revision.get(revision, [])
        for needed in self._revisions[bisect_right(self._revisions, floor) :]:
            low = self._by_revision[needed][0].possible.step.revision_low
            if low != needed and low > floor:
                break
            pools += self._by_revision[needed]
        return pools

    def spares(self, used: int, other: int) -> bool:
        """Return whether no exact counter in ``used`` is above its equivalent in ``other``."""
        # The guard bit above each counter survives if the subtraction needs no borrow.
        left = ((other & self._accounted) | self._guards) - (used & self._accounted)
        return left & self._guards == self._guards


def _counts(step: ModelStep) -> bool:
    """Whether a step adds to a number."""
    return isinstance(step, Increment) or (
        isinstance(step, TransactionPart)
        and any(isinstance(part, Increment) for part in step.parts)
    )


def _rises(step: ModelStep) -> bool:
    """Whether a step, if it is possible without having been asked for, lets no sum fall."""
    return step.by > 0 if isinstance(step, Increment) else not _counts(step)


def _open_move(bit: int, move: Move) -> _OpenMove:
    step = move.step
    number = step.value if isinstance(step.value, int) else None
    if isinstance(step, Increment) and step.total is not None:
        number = step.total - step.by
    low = -1
    revision = _HIGH
    if isinstance(step, Change) and step.mod_rev is not None:
        revision = step.mod_rev
        # A needed revision may first settle the state's own, and so lift the floor.
        low = step.low if step.revision is None else -1
    elif move.reads and step.revision:
        revision = step.revision
    needs_revision = step.revision is not None and isinstance(step.value, AnyValue)
    return _OpenMove(bit, step.take, low, revision, number, needs_revision, _needs_another(step))


def _needs_another(step: ModelStep) -> bool:
    """Whether a step is possible with many numbers, but not with all, and does not say which."""
    if isinstance(step, NotCounted):
        return step.out_of_range
    if isinstance(step, TransactionPart):
        return bool(step.tests) or _counts(step) or any(map(_needs_another, step.parts))
    if isinstance(step, Append | AddFloat):
        return True
    return isinstance(step, Conflict) and step.value is ANYTHING


_CHECK_BUDGET_EVERY = 1024
_FIRST_GUESSES = 2_000
_FIRST_GUESSES_PER_MOVE = 4
_NO_PROGRESS_AFTER = 10_000
"""Nodes without progress, after which the search asks for a contradiction; doubled each time."""


class Found(msgspec.Struct, frozen=True):
    """The result of a search."""

    explained: bool | None
    """None: the budget ended first."""
    stuck_ns: int
    """If there is no linearization: the return time that the search could not get past. Later
    answers may be part of the reason, because their revisions say what came before."""
    nodes: int
    """How many nodes were visited."""


def search(
    moves: Moves,
    go_on: Callable[[int], bool],
    contradicts: Callable[[int], bool] = lambda _: False,
) -> Found:
    """Search for a linearization.

    Args:
        moves: the moves of one key.
        go_on: called now and then with the number of nodes; tells whether the budget lasts.
        contradicts: called when the search makes no progress, with the return time that it can't
            get past; tells whether it is known that there is no linearization.
    """
    patience = _FIRST_GUESSES + _FIRST_GUESSES_PER_MOVE * len(moves.required)
    exact = SearchState(moves, generous=False)
    found, _ = _Search(exact, lambda nodes: nodes < patience and go_on(nodes), contradicts).run()
    if found.explained is not None:
        return found
    generous = SearchState(moves, generous=True)
    found, overdrawn = _Search(generous, go_on, contradicts, found.nodes).run()
    if not overdrawn:
        return found
    return _Search(exact, go_on, contradicts, found.nodes).run()[0]


@dataclass
class _Search:
    state: SearchState
    go_on: Callable[[int], bool]
    contradicts: Callable[[int], bool]
    nodes: int = 0
    seen: dict[tuple[int, int, State], list[int]] = field(default_factory=dict)
    _asked: int = 0
    _ask_from: int = 0
    _ask_after: int = _NO_PROGRESS_AFTER

    def run(self) -> tuple[Found, bool]:
        """Visit nodes until all returns are passed, or no node is left.

        Returns:
            The result, and whether it used more optional moves than there are.
        """
        state = self.state
        total = len(state.returns)
        deepest = 0
        stack: list[tuple[Node, bool]] = [(ROOT, False)]
        while stack:
            node, changes_tried = stack.pop()
            if changes_tried:
                stack.extend((then, False) for then in state.options(node))
                continue
            self.nodes += 1
            if self.nodes % _CHECK_BUDGET_EVERY == 0:
                if not self.go_on(self.nodes):
                    return Found(None, 0, self.nodes), False
                if self._has_contradiction(deepest):
                    break
            node = state.advance(node)
            if node.position == total:
                return Found(True, 0, self.nodes), node.overdrawn
            deepest = max(deepest, node.position)
            absorbed = state.absorb(node)
            if isinstance(absorbed, int):
                deepest = max(deepest, absorbed)
                continue
            if not self._is_new(absorbed[0]):
                continue
            node, settled = absorbed
            if state.has_options:
                stack.append((node, True))
            stack.extend((then, False) for then in settled)
            stack.extend((then, False) for then in state.changes(node))
        return Found(False, state.returns[deepest][1].return_ns, self.nodes), False

    def _has_contradiction(self, deepest: int) -> bool:
        """After long without progress, ask whether the operations contradict each other."""
        if deepest > self._asked:
            self._asked = deepest
            self._ask_from = self.nodes
            self._ask_after = _NO_PROGRESS_AFTER
        elif self.nodes - self._ask_from >= self._ask_after and self.state.returns:
            self._ask_from = self.nodes
            self._ask_after *= 2
            return self.contradicts(self.state.returns[deepest][1].return_ns)
        return False

    def _is_new(self, node: Node) -> bool:
        """Add a node; return False if it was visited with no more optional moves used."""
        key = (node.position, node.mask, node.state)
        earlier = self.seen.get(key)
        if earlier is None:
            self.seen[key] = [node.used]
            return True
        if any(self.state.spares(used, node.used) for used in earlier):
            return False
        earlier.append(node.used)
        return True


FIRST_ANSWERS = 64
"""The number of answers in the first attempt. Each further attempt at the same place takes four
times as many."""
_ATTEMPTS_MAX = 20
"""Attempts for each key: without a result they cost a few seconds at most."""
_NODES_MAX = 20_000
"""For one attempt. A contradiction among few answers is found quickly."""


class Evidence:
    """Searches a part of one key's operations around a moment.

    Args:
        operations: all operations on the key.
        go_on: called now and then with the number of nodes; tells whether the budget lasts.
    """

    def __init__(self, operations: Sequence[Operation], go_on: Callable[[int], bool]) -> None:
        self._operations = operations
        self._go_on = go_on
        self._attempts = 0
        self._stuck_ns = -1
        self._answers = FIRST_ANSWERS

    def contradicts(self, stuck_ns: int) -> bool:
        """Return whether the answers around ``stuck_ns`` contradict each other. False: unknown."""
        if stuck_ns != self._stuck_ns:
            self._stuck_ns = stuck_ns
            self._answers = FIRST_ANSWERS
        self._attempts += 1
        # The search itself looks at all operations.
        if self._attempts > _ATTEMPTS_MAX or self._answers >= len(self._operations):
            return False
        ends = sorted((o.return_ns or 0, i) for i, o in enumerate(self._operations) if o.observes)
        nearest = sorted(ends, key=lambda end: abs(end[0] - stuck_ns))
        binding = {position for _, position in nearest[: self._answers]}
        self._answers *= 4
        found = search(
            moves_of(self._operations, binding),
            lambda nodes: nodes < _NODES_MAX and self._go_on(nodes),
        )
        return found.explained is False
