"""The sequential specification of one key: its state, and the effect of each operation.

A key is a register with revisions (get, set, delete, conditions) and a counter. The store's
revision rises with every change of any key, so for one key it only tells the order. A state knows
the key's revision, or after a change with unknown outcome only a lower bound. A missing key has
revision 0, and the bound stays. After a copy of an unknown value, or an ``append`` or
``incr_float`` without an answer, the value is ``UNKNOWN`` until an answer shows it.

Revisions also give the order of the acknowledged changes. ``Change.low`` is the last revision
before the step's own that any answer mentions. If the key has not reached it yet, the step would
make that answer impossible, so it is refused. This keeps the search almost linear.

``step_of`` translates an operation and its answer into a step. An answer that contradicts itself
(it created the key, and replaced a value) becomes a step that no state allows, so that the verdict
names this operation.
"""

import math
import re
from collections.abc import Iterable, Iterator
from typing import Any, Final, TypeAlias

import msgspec

from .history import DERIVING, Binary, Compare, Operation, Result, as_operation, number, text

INTEGER_MIN = -(2**63)
INTEGER_MAX = 2**63 - 1
_SIZE_MAX = 64 * 1024 * 1024
"""Longer values are not built."""
_ORDINARY = re.compile(rb"[+-]?(?=\.?\d)\d{0,99}(\.\d{0,99})?(e[+-]?\d\d?)?", re.IGNORECASE)
_UNUSUAL = re.compile(rb"[+-]?(inf.*|0x.*|[\d.]+(e[+-]?\d+)?)", re.IGNORECASE)


class NotThisValue(msgspec.Struct, frozen=True):
    """Some value that no answer and no condition mentions, and that is not a number."""


class AnyValue(msgspec.Struct, frozen=True):
    """Stands for any value, or a missing key, where no certain value is needed."""


class UnknownValue(msgspec.Struct, frozen=True):
    """The value of an existing key, which may turn out to be any."""


UNKNOWN: Final = UnknownValue()
OTHER: Final = NotThisValue()
ANYTHING: Final = AnyValue()

Value: TypeAlias = str | int | Binary | NotThisValue | UnknownValue | None
"""The value of a key; None: no key. Decimal numbers are ints, so that ``incr`` and ``set`` agree.
"""

State: TypeAlias = tuple[Value, int | None, int]
"""Value, revision if it is known (0: no key), and a lower bound of all later revisions."""

INITIAL: Final[State] = (None, 0, 0)


class ModelStep(msgspec.Struct, frozen=True, kw_only=True):
    """One operation, as a partial function from state to state.

    Equal steps are interchangeable: they need the same and do the same.
    """

    value: Value | AnyValue = ANYTHING
    """The value that is needed before; None: no key."""
    present: bool | None = None
    """Whether a key is needed before."""
    revision: int | None = None
    """The revision that is needed before."""
    revision_low: int = 0
    """The last mentioned revision before that one. If a change returned the revision, the revision
    itself: no other change can have it."""

    def take(self, state: State) -> State | None:
        """Return the next state (the same object if nothing changes), or None: impossible."""
        value, revision, floor = state
        if self.value is not ANYTHING and self.value != value:
            if value is not UNKNOWN or self.value is None or isinstance(self.value, AnyValue):
                return None
            value = self.value
            state = (value, revision, floor)
        if self.present is not None and self.present is (value is None):
            return None
        needed = self.revision
        if needed is not None and needed != revision:
            if revision is not None or not self.revision_low <= floor < needed:
                return None
            state = (value, needed, needed)
        return self.effect(state)

    def effect(self, state: State) -> State | None:
        """Return the next state, given that the step's needs are met."""
        return state


class Read(ModelStep, frozen=True):
    """Changes nothing: a ``get``, or a ``delete`` of a missing key."""


class Conflict(ModelStep, frozen=True):
    """A conditional change that was refused because its condition did not hold."""

    if_mod_rev: int | None
    if_value: Value
    """The condition of the change; None: any."""

    def effect(self, state: State) -> State | None:
        """If the revision is not known, the condition may have failed because of it."""
        value, revision, _floor = state
        holds = self.if_mod_rev in (None, revision) and self.if_value in (None, value)
        return None if holds else state


class NotCounted(ModelStep, frozen=True):
    """An ``incr`` that was refused because of the value."""

    by: int
    out_of_range: bool

    def effect(self, state: State) -> State | None:
        """The value was no number, or the sum would have been out of range."""
        if state[0] is UNKNOWN:
            return state
        before = counted(state[0])
        if before is None:
            return None if self.out_of_range else state
        fits = INTEGER_MIN <= before + self.by <= INTEGER_MAX
        return state if self.out_of_range and not fits else None


class Change(ModelStep, frozen=True):
    """A step that writes the key and so gives it a revision."""

    mod_rev: int | None = None
    """The revision in the answer, if known."""
    low: int = 0
    """The last mentioned revision before that one."""

    def put(self, value: Value, floor: int) -> State | None:
        """Return the state with a new value."""
        if self.mod_rev is None:
            return (value, None, floor)
        if self.low <= floor < self.mod_rev:
            return (value, self.mod_rev, self.mod_rev)
        return None


class Write(Change, frozen=True, kw_only=True):
    """A ``set``."""

    to: Value

    def effect(self, state: State) -> State | None:
        """Replace the value."""
        return self.put(self.to, state[2])


class Delete(ModelStep, frozen=True):
    """A ``delete``."""

    def effect(self, state: State) -> State | None:
        """Remove the key. Its lower bound of revisions stays."""
        return state if state[0] is None else (None, 0, state[2])


class Increment(Change, frozen=True, kw_only=True):
    """An ``incr``."""

    by: int
    total: int | None = None
    """The sum in the answer, if known."""

    def effect(self, state: State) -> State | None:
        """Add to the number. A missing key counts as 0."""
        if state[0] is UNKNOWN:
            return self.put(UNKNOWN if self.total is None else self.total, state[2])
        before = counted(state[0])
        if before is None:
            return None
        after = before + self.by
        if self.total is not None and self.total != after:
            return None
        return self.put(after, state[2]) if INTEGER_MIN <= after <= INTEGER_MAX else None


class Append(Change, frozen=True, kw_only=True):
    """An ``append`` that was answered."""

    part: bytes
    offset: int | None
    size: int

    def effect(self, state: State) -> State | None:
        """Write the bytes. A missing key counts as empty, and a gap is filled with zero bytes."""
        if state[0] is UNKNOWN or self.size > _SIZE_MAX:
            return self.put(UNKNOWN, state[2])
        old = b"" if state[0] is None else bytes_of(state[0])
        start = len(old) if self.offset is None else self.offset
        end = start + len(self.part)
        if self.size != max(len(old), end):
            return None
        new = old[:start].ljust(start, b"\0") + self.part + old[end:]
        return self.put(value_of(text(new)), state[2])


class AddFloat(Change, frozen=True, kw_only=True):
    """An ``incr_float`` that was answered."""

    by: Value
    total: Value
    """None: the increment was refused."""

    def effect(self, state: State) -> State | None:
        """Compare the sum, to the precision of a double."""
        before = _decimal(state[0])
        by = _decimal(self.by)
        if self.total is None:
            return state if before is None or by is None or math.isnan(before + by) else None
        total = _decimal(self.total)
        if before is None or by is None or total is None:
            return None
        if abs(before + by - total) > (abs(before) + abs(by)) * 2**-50 + 1e-17:
            return None
        return self.put(self.total, state[2])


def _decimal(value: Value) -> float | None:
    """Return the number that ``incr_float`` reads; None: no number; NaN: it may be any, or none."""
    if value is UNKNOWN:
        return math.nan
    data = b"0" if value is None else bytes_of(value)
    if _ORDINARY.fullmatch(data):
        return float(data)
    return math.nan if _UNUSUAL.fullmatch(data) else None


class Comparison(msgspec.Struct, frozen=True):
    """One comparison of a transaction, on one key."""

    field: str
    cmp: str
    to: Value | bool

    def holds(self, value: Value, revision: int | None) -> bool | None:
        """Return whether the condition holds; None: the model doesn't know."""
        if self.field == "exists":
            return compared(value is not None, self.cmp, self.to)
        if self.field in {"deadline_ms", "mark", "count"} or (
            self.field == "value" and value is UNKNOWN
        ):
            return None
        if self.field == "value":
            if value is None:
                return False  # A missing key has no value: nothing holds of it, not even "!=".
            if isinstance(value, NotThisValue):
                # A value that is compared with is mentioned, so it differs.
                return self.cmp == "!=" if self.cmp in {"=", "!="} else None
            return compared(bytes_of(value), self.cmp, bytes_of(self.to))
        if value is None:
            return compared(0, self.cmp, self.to)
        if self.field == "mod_rev" and revision is not None:
            return compared(revision, self.cmp, self.to)
        if self.field != "key_version" and isinstance(self.to, int) and self.to <= 0:
            return compared(1, self.cmp, 0)
        return None


class TransactionPart(Change, frozen=True, kw_only=True):
    """A transaction's part on one key; all its changes have one revision."""

    tests: tuple[Comparison, ...] = ()
    succeeded: bool | None = None
    """Whether the comparisons held; None: this is not known, and decides what is done."""
    parts: tuple[ModelStep, ...]

    def effect(self, state: State) -> State | None:
        """Check the comparisons, and do the operations in order."""
        found = [test.holds(state[0], state[1]) for test in self.tests]
        holds = False if False in found else None if None in found else True
        if self.succeeded is None and not holds:
            return state
        # If there are no tests, another key's comparison may have failed.
        if self.tests and None not in {holds, self.succeeded} and holds != self.succeeded:
            return None
        after = state
        for part in self.parts:
            then = part.take(after)
            if then is None:
                return None
            after = then
        if self.mod_rev is None:
            return after
        if not self.low <= state[2] < self.mod_rev:
            return None
        return (after[0], 0 if after[0] is None else self.mod_rev, self.mod_rev)

    @property
    def changes(self) -> bool:
        """Whether the step changes the key."""
        return any(isinstance(part, Change | Delete) for part in self.parts)


class Impossible(ModelStep, frozen=True):
    """An answer that contradicts itself."""

    def effect(self, state: State) -> State | None:  # noqa: ARG002 - no state allows it
        """Return None: no state allows it."""
        return None


def compared(value: Any, how: str, other: Any) -> bool:
    """Return the result of a comparison."""
    if how in {"=", "!="}:
        return (value == other) is (how == "=")
    return bool(value < other) if how == "<" else bool(value > other)


def bytes_of(value: Any) -> bytes:
    """Return the bytes of a key or value."""
    return value.b64 if isinstance(value, Binary) else str(value).encode()


def counted(value: Value) -> int | None:
    """Return the number that ``incr`` would add to; None: the value is no number."""
    if value is None:
        return 0
    if isinstance(value, int):
        return value
    return number(value) if isinstance(value, str) else None


def value_of(text: str | Binary) -> str | int | Binary:
    """Return the model's value for a text: an int for a number that ``incr`` accepts."""
    spelt = number(text)
    return text if spelt is None or abs(spelt) == 2**127 else spelt


def step_of(operation: Operation, *, answered: bool = True, conditional: bool = True) -> ModelStep:
    """Return the step of an operation.

    Args:
        operation: one with a known result, or that may have taken effect.
        answered: require its answer; otherwise only the request counts.
        conditional: require its condition.
    """
    if operation.op in DERIVING:
        return _derived(operation) if answered else Write(to=UNKNOWN)
    if answered and operation.outcome == "failed":
        return _refused(operation)
    if operation.op == "get":
        return _get(operation.result)
    if operation.op == "expire":
        return Read(present=True) if operation.result.found else Read(value=None)
    if operation.op == "txn":
        return _txn(operation, answered=answered, conditional=conditional)
    if operation.op == "incr":
        total = number(operation.result.value) if answered else None
        mod_rev = operation.result.mod_rev if answered else None
        return Increment(by=operation.args.by, total=total, mod_rev=mod_rev)
    return _change(operation, answered=answered, conditional=conditional)


def _derived(operation: Operation) -> ModelStep:
    """Return the step of an ``append``, an ``incr_float``, or a ``copy`` to its key."""
    args = operation.args
    result = operation.result
    if operation.op == "append":
        return Append(part=bytes_of(args.value), offset=args.offset, size=result.size or 0)
    if operation.op == "copy":
        to = UNKNOWN if result.value is None else _value(result)
        return Write(value=ANYTHING if args.replace else None, to=to)
    total = _value(result) if operation.outcome == "ok" else None
    return AddFloat(by=args.value, total=total, mod_rev=result.mod_rev)


def _get(result: Result) -> ModelStep:
    if not result.found:
        return Read(value=None)
    return Read(value=_value(result), revision=result.mod_rev)


def _txn(operation: Operation, *, answered: bool, conditional: bool) -> ModelStep:
    """Return the step of a transaction's part on one key: its comparisons, reads and changes.

    What the parts before the first change need becomes a need of the step itself, because the
    search uses these to choose steps.
    """
    result = operation.result
    tests = tuple(_test(condition) for condition in operation.args.compare) if conditional else ()
    needed: list[ModelStep] = []
    if result.succeeded:
        needed = [step for test in tests if (step := _needs(test)) is not None]
    parts: list[ModelStep] = []
    changed = False
    for part in parts_of(operation):
        step = step_of(part, answered=answered, conditional=conditional)
        if not answered and not isinstance(step, Change | Delete):
            continue
        if not changed:
            needed.append(step)
        changed = changed or isinstance(step, Change | Delete)
        # All changes have the revision of the whole transaction.
        if isinstance(step, Change):
            step = msgspec.structs.replace(step, mod_rev=None)
        parts.append(msgspec.structs.replace(step, revision=None))
    together = _together(needed)
    if together is None:
        return Impossible()
    value, present, revision = together
    return TransactionPart(
        value=value,
        present=present,
        revision=revision,
        mod_rev=result.mod_rev if answered and changed else None,
        tests=tests,
        succeeded=result.succeeded if conditional else True,
        parts=tuple(parts),
    )


def parts_of(operation: Operation) -> Iterator[Operation]:
    """Yield the operations of a transaction's part on one key, each with its result."""
    parts = operation.args.then
    results = operation.result.results or (Result(),) * len(parts)
    for part, result in zip(parts, results, strict=True):
        yield as_operation(part, result, operation)


def singles_of(operation: Operation) -> Iterable[Operation]:
    """Return an operation on one key, or the operations of a transaction's part on one key."""
    return parts_of(operation) if operation.op == "txn" else (operation,)


def _test(compare: Compare) -> Comparison:
    to = compare.to
    if compare.field == "value" and isinstance(to, str | Binary):
        to = value_of(to)
    return Comparison(compare.field, compare.cmp, to)


def _needs(test: Comparison) -> ModelStep | None:
    """Return what a comparison that held needs."""
    if test.cmp == "=" and test.field == "value":
        return Read(value=test.to)
    if test.cmp == "=" and test.field == "mod_rev" and isinstance(test.to, int):
        return Read(revision=test.to) if test.to else Read(value=None)
    return None


def _together(steps: list[ModelStep]) -> tuple[Value | AnyValue, bool | None, int | None] | None:
    """Return what all steps need together; None: they contradict each other."""
    values = {step.value for step in steps if not isinstance(step.value, AnyValue)}
    present = {step.present for step in steps if step.present is not None}
    revisions = {step.revision for step in steps if step.revision}
    present |= {value is not None for value in values}
    if len(values) > 1 or len(present) > 1 or len(revisions) > 1:
        return None
    if any(isinstance(step, Impossible) for step in steps):
        return None
    there = present.pop() if present else None
    value: Value | AnyValue = values.pop() if values else ANYTHING
    revision = revisions.pop() if revisions else None
    if there is False:
        return (None, None, None) if revision is None else None
    return value, there, revision


def _change(operation: Operation, *, answered: bool, conditional: bool) -> ModelStep:
    """Return the step of a ``set`` or ``delete``. Its needs come from condition and answer."""
    args = operation.args
    result = operation.result
    needed: list[ModelStep] = []
    if conditional and args.if_mod_rev is not None:
        needed.append(Read(present=args.if_mod_rev > 0))
    if conditional and args.if_value is not None:
        needed.append(Read(value=value_of(args.if_value)))
    if answered:
        if not isinstance(result.prev, msgspec.UnsetType):
            needed.append(Read(value=None if result.prev is None else value_of(result.prev)))
        if operation.op == "delete" and result.deleted is not None:
            needed.append(Read(present=result.deleted))
        elif operation.op == "set" and result.created is not None:
            needed.append(Read(present=not result.created))
    together = _together(needed)
    if together is None:
        return Impossible()
    value, present, _ = together
    revision = args.if_mod_rev if conditional and value is not None else None
    if operation.op == "set":
        assert args.value is not None, "the reader of histories refuses a set without a value"
        to = value_of(args.value)
        mod_rev = result.mod_rev if answered else None
        return Write(value=value, present=present, revision=revision, to=to, mod_rev=mod_rev)
    if value is None:
        return Read(value=None)
    return Delete(value=value, present=present, revision=revision)


def _refused(operation: Operation) -> ModelStep:
    """Return the step of an operation that was refused because of the key's state."""
    args = operation.args
    result = operation.result
    if operation.error != "conflict":
        return NotCounted(by=args.by, out_of_range=operation.error == "out_of_range")
    if_value = None if args.if_value is None else value_of(args.if_value)
    if result.found is False or result.mod_rev == 0:
        # The model's revision of a missing key is 0, as in the condition.
        return Conflict(args.if_mod_rev, if_value, value=None)
    value: Value | AnyValue = ANYTHING if result.value is None else _value(result)
    present = True if result.mod_rev is not None or result.value is not None else None
    return Conflict(
        args.if_mod_rev, if_value, value=value, present=present, revision=result.mod_rev
    )


def _value(result: Result) -> Value:
    return None if result.value is None else value_of(result.value)
