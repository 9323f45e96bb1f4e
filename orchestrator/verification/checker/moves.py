"""Prepares the operations of one key for the search.

*Required* moves took effect between their call and their return: they were answered. *Optional*
moves may take effect at any time after their call, or never: their outcome is unknown. Three rules
keep the number of optional moves small without changing a verdict:

- **An unknown write whose value was read is required.** If only this operation can have written a
value in an answer, it took effect before that answer returned. So it gets that return, and the
revision in the answer.
- **Values that nobody mentions are equal.** No answer and no condition can tell them apart. Thus
many optional moves differ only in their call.
- **Equal optional moves are used in the order of their calls.** In any linearization, two equal
moves can be swapped. So their number says which ones were used.

The first two do not apply to a key whose values are derived from others, as by ``append``.
``search`` has a fourth rule: an optional move must affect the next move.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Collection, Sequence

import msgspec
from msgspec.structs import replace

from .history import DERIVING, Binary, Operation
from .model import (
    OTHER,
    Change,
    Delete,
    ModelStep,
    Read,
    TransactionPart,
    Value,
    Write,
    parts_of,
    singles_of,
    step_of,
    value_of,
)


class Move(msgspec.Struct, frozen=True, eq=False):
    """An operation that took effect between ``call_ns`` and ``return_ns``."""

    step: ModelStep
    call_ns: int
    return_ns: int
    reads: bool
    """Whether the move never changes the state, so that it can be made as soon as it fits."""


class OptionalMove(msgspec.Struct, frozen=True, eq=False):
    """Interchangeable operations with unknown outcomes. The search may use each once, or never."""

    step: ModelStep
    calls_ns: tuple[int, ...]
    """When each of the operations was called, in ascending order."""
    once: bool = False
    """Whether the move removes a value that exists only once, so that it needs no counter."""


class Moves(msgspec.Struct, frozen=True):
    """The input of the search for one key."""

    required: tuple[Move, ...]
    optional: tuple[OptionalMove, ...]


class Observation(msgspec.Struct):
    """A value in the answers."""

    return_ns: int
    """The earliest return of an answer with it."""
    revision: int | None
    """The revision in these answers."""


def moves_of(operations: Sequence[Operation], binding: Collection[int] | None = None) -> Moves:
    """Prepare the operations of one key.

    With ``binding``, only the answers to the operations at these positions count. All other changes
    become optional, without their condition; all other reads are left out. Every linearization of
    the whole history remains valid then.
    """
    return _Preparation(operations, binding).moves()


class _Preparation:
    """Collects what is mentioned, then builds the moves."""

    def __init__(self, operations: Sequence[Operation], binding: Collection[int] | None) -> None:
        self.required: list[tuple[int, Operation]] = []
        self.optional: list[tuple[int, Operation]] = []
        for position, operation in enumerate(operations):
            if operation.observes and (binding is None or position in binding):
                self.required.append((position, operation))
            elif operation.mutates:
                self.optional.append((position, operation))
        changes = [change for _, o in (*self.required, *self.optional) for change in singles_of(o)]
        self.counting = any(change.op == "incr" for change in changes)
        self.deriving = any(change.op in DERIVING for change in changes)
        sets = [change.args.value for change in changes if change.op == "set" and change.mutates]
        self.writers = Counter[object](value_of(value) for value in sets if value is not None)
        """How many operations may have written each value."""
        self.values: set[Value] = set()
        self._is_ordered = False
        """Whether a comparison depends on the order of values, so that each of them matters."""
        self.revisions: set[int] = set()
        self.answered: set[int] = set()
        self.sightings: dict[Value, Observation] = {}
        for _, operation in self.required:
            self._mention(operation)
        for _, operation in self.optional:
            if operation.outcome == "unknown":
                self._mention_condition(operation)

    def moves(self) -> Moves:
        """Return the moves."""
        seen = self._seen_writes()
        for position, operation in self.optional:
            condition = operation.args.if_mod_rev
            if position in seen and condition is not None and operation.outcome == "unknown":
                self.revisions.add(condition)
            observation = seen.get(position)
            if observation is not None and observation.revision is not None:
                self.revisions.add(observation.revision)
                self.answered.add(observation.revision)
        self.order = sorted(self.revisions | {0})
        required = [
            self._move(operation, operation.return_ns or 0, None) for _, operation in self.required
        ]
        classes: dict[ModelStep, list[int]] = {}
        for position, operation in self.optional:
            observation = seen.get(position)
            if observation is None:
                step = self._step(operation, None, answered=False)
                classes.setdefault(step, []).append(operation.call_ns)
            else:
                required.append(self._move(operation, observation.return_ns, observation))
        return Moves(
            tuple(required),
            tuple(
                OptionalMove(step, tuple(sorted(calls)), self._is_once(step))
                for step, calls in classes.items()
            ),
        )

    def _is_once(self, step: ModelStep) -> bool:
        return (
            type(step) is Delete
            and step.present is True
            and step.value is not OTHER
            and not self._may_be_computed(step.value)
            and self.writers[step.value] == 1
        )

    def _mention(self, operation: Operation) -> None:
        """Collect the values and revisions in an answer."""
        if operation.op == "txn":
            self._mention_txn(operation)
            return
        result = operation.result
        self._mention_condition(operation)
        if result.mod_rev:
            self.revisions.add(result.mod_rev)
            if operation.mutates:
                self.answered.add(result.mod_rev)
        if operation.outcome == "ok" and operation.args.if_mod_rev:
            self.revisions.add(operation.args.if_mod_rev)
        if isinstance(result.prev, str | Binary):
            self._add_value(value_of(result.prev), operation, None)
        if result.value is None:
            return
        value = value_of(result.value)
        if operation.op == "incr":
            self.values.add(value)
        else:
            self._add_value(value, operation, result.mod_rev)

    def _mention_txn(self, operation: Operation) -> None:
        self._mention_condition(operation)
        changed = False
        for part in parts_of(operation):
            if part.result.value is not None and changed:
                # It may be the transaction's own value, so it says nothing about others.
                self.values.add(value_of(part.result.value))
                continue
            # A delete of a missing key has no part in the revision.
            changed = changed or (part.mutates and part.result.deleted is not False)
            # The revision in the result of a change is that of the whole transaction.
            own_rev = None if part.result.found is None else part.result.mod_rev
            self._mention(replace(part, result=replace(part.result, mod_rev=own_rev)))
        if changed and operation.result.mod_rev:
            self.revisions.add(operation.result.mod_rev)
            self.answered.add(operation.result.mod_rev)

    def _mention_condition(self, operation: Operation) -> None:
        held = operation.outcome == "ok" and operation.result.succeeded
        for test in operation.args.compare:
            if test.field == "value" and isinstance(test.to, str | Binary):
                self.values.add(value_of(test.to))
                self._is_ordered |= test.cmp in {"<", ">"}
            # Only a condition that held proves that the key had this revision.
            elif held and (test.field, test.cmp) == ("mod_rev", "=") and isinstance(test.to, int):
                self.revisions |= {test.to} - {0}
        condition = operation.args.if_value
        if condition is None:
            return
        self.values.add(value_of(condition))
        if operation.outcome == "ok":
            self._add_value(value_of(condition), operation, None)

    def _add_value(self, value: Value, operation: Operation, revision: int | None) -> None:
        self.values.add(value)
        return_ns = operation.return_ns or 0
        observation = self.sightings.setdefault(value, Observation(return_ns, revision))
        observation.return_ns = min(observation.return_ns, return_ns)
        if observation.revision is None:
            observation.revision = revision

    def _seen_writes(self) -> dict[int, Observation]:
        """Return the optional sets that must have taken effect.

        Only they can have written a value in an answer. Two revisions for one such value
        contradict each other; the search finds that.
        """
        seen = {}
        for position, operation in self.optional:
            if operation.op != "set" or operation.args.value is None:
                continue
            value = value_of(operation.args.value)
            observation = self.sightings.get(value)
            if observation is None or self.writers[value] > 1 or self._may_be_computed(value):
                continue
            # A value that was read before it was sent: the search finds this contradiction at the
            # read.
            if observation.return_ns >= operation.call_ns:
                seen[position] = observation
        return seen

    def _move(self, operation: Operation, return_ns: int, observation: Observation | None) -> Move:
        step = self._step(operation, observation, answered=observation is None)
        changes = step.changes if isinstance(step, TransactionPart) else not isinstance(step, Read)
        reads = operation.outcome == "failed" or not changes
        return Move(step, operation.call_ns, return_ns, reads)

    def _step(
        self, operation: Operation, observation: Observation | None, *, answered: bool
    ) -> ModelStep:
        # If the answer doesn't count, the condition may have failed.
        conditional = answered or operation.outcome == "unknown"
        step = self._masked(step_of(operation, answered=answered, conditional=conditional))
        changes: dict[str, object] = {}
        if step.revision:
            answered_to_change = step.revision in self.answered
            low = step.revision if answered_to_change else self._low(step.revision)
            changes["revision_low"] = low
        if isinstance(step, Change):
            mod_rev = step.mod_rev if observation is None else observation.revision
            if mod_rev is not None:
                changes |= {"mod_rev": mod_rev, "low": self._low(mod_rev)}
        if isinstance(step, TransactionPart):
            changes["parts"] = tuple(self._masked(part) for part in step.parts)
        return replace(step, **changes) if changes else step

    def _masked(self, step: ModelStep) -> ModelStep:
        """Return a step, or a part of one; a written value that nobody mentions is replaced."""
        if isinstance(step, Write) and self._is_other(step.to):
            return replace(step, to=OTHER)
        return step

    def _low(self, revision: int) -> int:
        """Return the last mentioned revision before the given revision."""
        position = bisect_left(self.order, revision)
        return self.order[position - 1] if position else 0

    def _is_other(self, value: Value) -> bool:
        return not (self._is_ordered or value in self.values or self._may_be_computed(value))

    def _may_be_computed(self, value: object) -> bool:
        """Whether an operation may compute this value, or another one from it."""
        return self.deriving or (self.counting and isinstance(value, int))
