"""Finds a smallest set of operations that contradict each other, and describes it in a sentence.

Removing operations can create contradictions: without the write, a read of its value is impossible.
So operations stay, and only their answers are ignored, as if their outcome were unknown. Every
linearization of the history remains valid then. So a contradiction that is left is one of the whole
history, and adding answers never removes it. That makes it possible to bisect: starting at the
point where the search is stuck, find the first answer without which there is no contradiction, keep
it, and continue with the answers before it.

The sentence is for readers who have not seen the history. The operation that was sent last comes
first: its answer is impossible, given the answers to the others. Times are in seconds since the
start of the load: for the last operation when it was sent, for the others when they returned.
"""

from bisect import bisect_left
from collections.abc import Callable, Collection, Sequence

import msgspec

from .history import DERIVING, Binary, Operation, Text, number
from .linearizability import DEFAULT_BUDGET, Budget
from .model import Value, value_of
from .moves import moves_of
from .search import search

_CONTEXT_MAX = 8


class Contradiction(msgspec.Struct, frozen=True):
    """Operations whose answers can't all be right."""

    operations: tuple[Operation, ...]
    """No order explains their answers; without any one of them, some order does. Sorted by return.
    """
    context: tuple[Operation, ...]
    """The writes of the values in these answers, as far as they are not among them."""
    minimal: bool
    """False if the budget ended before this was proven."""


def shrink(
    operations: Sequence[Operation], stuck_ns: int, budget: Budget = DEFAULT_BUDGET
) -> Contradiction:
    """Find a smallest contradiction near the point where the search was stuck.

    Args:
        operations: the operations of one key, which is invalid.
        stuck_ns: that point, as the check returned it.
        budget: for all searches together.
    """
    # Earlier answers explain more than later ones.
    ended = [((o.return_ns or 0) - stuck_ns, i) for i, o in enumerate(operations) if o.observes]
    nearest = sorted((late > 0, abs(late), i) for late, i in ended)
    go_on = budget.start()
    unsure = False

    def contradict(binding: Collection[int]) -> bool:
        nonlocal unsure
        found = search(moves_of(operations, binding), go_on)
        unsure = unsure or found.explained is None
        return found.explained is False

    kept = _smallest([i for _, _, i in nearest], contradict)
    chosen = sorted((operations[i] for i in kept), key=lambda o: (o.return_ns or 0, o.call_ns))
    return Contradiction(tuple(chosen), _context(operations, chosen), not unsure)


def _smallest(candidates: list[int], contradict: Callable[[Collection[int]], bool]) -> list[int]:
    """Return a smallest subset of the candidates with a contradiction, or more if the budget ends.

    ``contradict`` must stay true when more is added.
    """
    kept: list[int] = []
    rest = candidates

    def suffice(count: int) -> bool:
        return contradict([*kept, *rest[:count]])

    while not contradict(kept):
        # How many of the rest are needed, the nearest first: double until enough, then bisect.
        enough = 1
        while enough < len(rest) and not suffice(enough):
            enough *= 2
        if enough >= len(rest) and not suffice(len(rest)):
            return [*kept, *rest]
        # The least count that suffices; the half of `enough` is known to be too few.
        enough = bisect_left(range(min(enough, len(rest))), True, lo=enough // 2 + 1, key=suffice)
        kept.append(rest[enough - 1])
        rest = rest[: enough - 1]
    return kept


def _context(operations: Sequence[Operation], chosen: Sequence[Operation]) -> tuple[Operation, ...]:
    """Return the other operations that may have written the values in the chosen ones."""
    shown: dict[Value, int | None] = {
        value_of(o.result.value): o.result.mod_rev
        for o in chosen
        if o.op != "incr" and o.result.value is not None
    }
    writers = []
    for o in operations:
        if o.op != "set" or not o.mutates or o.args.value is None or o in chosen:
            continue
        value = value_of(o.args.value)
        mod_rev = o.result.mod_rev
        if value in shown and (mod_rev is None or shown[value] in {None, mod_rev}):
            writers.append(o)
    return tuple(writers[-_CONTEXT_MAX:])


_EVIDENCE_MAX = 3
_TEXT_MAX = 40


def explain(contradiction: Contradiction, operations: Sequence[Operation], start_ns: int) -> str:
    """Describe a contradiction.

    Args:
        contradiction: the operations.
        operations: all operations on the key.
        start_ns: the zero of the times in the sentence.
    """
    last = max(contradiction.operations, key=lambda o: o.call_ns)
    others = [o for o in contradiction.operations if o is not last]
    clock = _Clock(start_ns, [last.call_ns, *(o.return_ns or 0 for o in others)])
    asked = f"{_asked(last)} {show(last.key)} by {last.client} at {clock.tell(last.call_ns)}"
    sentence = f"{asked} {_answered(last, '')}"
    if not others:
        return f"{sentence}, {_alone(last, operations, clock)}"
    # The latest answers are the most relevant ones.
    told = [_evidence(o, last, clock) for o in others[-_EVIDENCE_MAX:]]
    more = len(others) - len(told)
    if more:
        told.insert(0, f"{more} more answers had been given")
    sentence += f", although {_and(told)}"
    writers = [o for o in contradiction.context if o.args.value == last.result.value]
    if last.op == "get" and len(writers) == 1:
        shown = show(writers[0].args.value)
        sent = clock.tell(writers[0].call_ns)
        sentence += f"; {shown} was written by {writers[0].client}, sent at {sent}"
    return sentence


def stuck_at(operations: Sequence[Operation], stuck_ns: int) -> Contradiction:
    """Return the answer at which the search for an order of a collection's commands was stuck."""
    stuck = [o for o in operations if o.outcome == "ok" and o.return_ns == stuck_ns]
    return Contradiction(tuple(stuck), (), minimal=False)


def explain_command(operation: Operation, start_ns: int) -> str:
    """Describe a command on a collection whose reply is impossible."""
    name, *arguments = map(show, operation.args.command)
    asked = " ".join([name, show(operation.key), *arguments])
    reply = operation.result.reply
    return (
        f"{asked} by {operation.client} at {_Clock(start_ns, ()).tell(operation.call_ns)} returned "
        f"{show(None if reply is None else str(reply))}, which no order of the commands explains"
    )


class _Clock:
    """Formats times, in milliseconds unless two times would look the same."""

    def __init__(self, start_ns: int, told_ns: Sequence[int]) -> None:
        self._start_ns = start_ns
        milliseconds = {ns // 1_000_000 for ns in told_ns}
        self._digits = 3 if len(milliseconds) == len(told_ns) else 6

    def tell(self, ns: int) -> str:
        return f"{(ns - self._start_ns) / 1e9:.{self._digits}f} s"


def show(text: Text | None) -> str:
    """Return a key or value for display, shortened if it is long."""
    if text is None:
        return "nothing"
    plain = f"b64:{text.b64.hex()}" if isinstance(text, Binary) else text
    plain = plain if plain.isprintable() and plain.strip() == plain and plain else repr(plain)
    return plain if len(plain) <= _TEXT_MAX else plain[: _TEXT_MAX - 1] + "…"


def _asked(operation: Operation) -> str:
    """Describe the request, without the key."""
    if operation.op == "set":
        return f"set {show(operation.args.value)} in"
    if operation.op == "incr" and operation.args.by != 1:
        return f"incr by {operation.args.by} of"
    if operation.op == "copy":
        return f"copy of {show(operation.args.target)} to"
    return (
        f"{operation.op} {show(operation.args.value)} to"
        if operation.op in DERIVING
        else operation.op
    )


def _answered(operation: Operation, when: str) -> str:
    """Describe the answer."""
    result = operation.result
    revision = f" (revision {result.mod_rev})" if result.mod_rev else ""
    if operation.outcome == "failed":
        found = "" if operation.error != "conflict" else f", finding {show(result.value)}{revision}"
        return f"was refused with {operation.error}{when}{found}"
    if operation.op in {"get", "incr", "incr_float"}:
        return f"returned {show(result.value)}{when}{revision}"
    was = "" if result.size is None else f", with the size {result.size}"
    if operation.op == "delete" and result.deleted is not None:
        was = ", deleting the key" if result.deleted else ", finding no key"
    if operation.op == "set" and result.created:
        was = ", creating the key"
    return f"was acknowledged{when}{revision}{_condition(operation)}{was}"


def _condition(operation: Operation) -> str:
    args = operation.args
    if args.if_mod_rev == 0:
        return " on condition that there was no key"
    if args.if_mod_rev is not None:
        return f" on condition of revision {args.if_mod_rev}"
    if args.if_value is not None:
        return f" on condition of the value {show(args.if_value)}"
    return ""


def _evidence(operation: Operation, last: Operation, clock: _Clock) -> str:
    """Describe an operation that contradicts the last operation."""
    return_ns = operation.return_ns or 0
    what = f"set {show(operation.args.value)}" if operation.op == "set" else operation.op
    answered = _answered(operation, f" at {clock.tell(return_ns)}")
    if return_ns < last.call_ns:
        was = answered.startswith("was ")
        answered = f"had been {answered[4:]}" if was else f"had {answered}"
    return f"{what} by {operation.client} {answered}"


def _alone(last: Operation, operations: Sequence[Operation], clock: _Clock) -> str:
    """Describe why an answer is impossible by itself."""
    value = last.result.value
    total = number(value)
    if total is not None and all(o.op in {"get", "incr"} for o in operations):
        sent = [o for o in operations if o.mutates and o.call_ns <= (last.return_ns or 0)]
        most = sum(max(0, o.args.by) for o in sent)
        if most < total:
            return f"although all increments sent by then add up to no more than {most}"
    if last.op == "get" and value is not None and all(o.op not in DERIVING for o in operations):
        return_ns = last.return_ns or 0
        writers = [o for o in operations if o.args.value == value and o.op == "set"]
        effective = [o for o in writers if o.mutates]
        if not writers and all(o.op != "incr" for o in operations):
            return "which nobody had ever tried to write"
        if effective and all(o.call_ns > return_ns for o in effective):
            first = min(effective, key=lambda o: o.call_ns)
            when = clock.tell(first.call_ns)
            return f"before the write of it was sent, by {first.client} at {when}"
        if writers and not effective:
            refused = writers[0]
            return (
                f"which only {refused.client} had tried to write, and that was answered with "
                f"{refused.error}: certainly without effect"
            )
    return "which nothing that had been asked by then can have led to"


def _and(parts: Sequence[str]) -> str:
    return " and ".join([", ".join(parts[:-1]), parts[-1]] if len(parts) > 1 else parts)
