"""Decides whether a history is linearizable: each operation takes effect between call and return.

Linearizability is local: a history is linearizable if the operations on each key are. So each key
is searched separately, those with few operations first, so that a hard key doesn't use up the time
of the others. When the budget ends, the verdict is ``unknown``.
"""

import enum
import time
from collections.abc import Callable, Iterable, Sequence
from itertools import islice

import msgspec

from .history import EARLY_MS, Operation, Text
from .marks import check_marks
from .moves import moves_of
from .projection import by_key
from .revisions import BREACHES_MAX, Breach, find_breaches
from .search import Evidence, search
from .simplify import simplify

SECONDS_MAX = 60.0
NODES_MAX = 2_000_000
"""For one key's search. A node takes about 300 bytes."""


class Verdict(enum.Enum):
    """The verdict for a key or a history."""

    VALID = "valid"
    INVALID = "invalid"
    UNKNOWN = "unknown"
    """The budget ended before the search did."""


class Budget(msgspec.Struct, frozen=True, kw_only=True):
    """The limits of a check. If they are too small, verdicts become ``unknown``."""

    seconds: float = SECONDS_MAX
    """For all keys together."""
    nodes: int = NODES_MAX
    """For each key."""
    clock: Callable[[], float] = time.monotonic
    """A clock in seconds; tests replace it."""


DEFAULT_BUDGET = Budget()


class KeyCheck(msgspec.Struct, frozen=True):
    """The result for one key."""

    key: Text
    verdict: Verdict
    operations: tuple[Operation, ...]
    """All operations on the key, in the order of the history."""
    stuck_ns: int
    """For an invalid key: the return time that the search could not get past."""
    nodes: int


class Check(msgspec.Struct, frozen=True):
    """The result for a history."""

    verdict: Verdict
    keys: int
    operations: int
    faults: tuple[KeyCheck, ...]
    """The keys that are not valid: first the invalid ones, then the unknown ones."""
    nodes: int
    breaches: tuple[Breach, ...] = ()
    """Contradictions across keys."""


def check(
    operations: Iterable[Operation], budget: Budget = DEFAULT_BUDGET, *, early_ms: int = EARLY_MS
) -> Check:
    """Check a history that began with an empty store.

    ``early_ms``: keys and sessions may expire this much before their TTL ends.
    """
    all_of_them = list(operations)
    simple = simplify(all_of_them)
    keys = by_key(simple, early_ms)
    deadline = budget.clock() + budget.seconds
    faults = []
    nodes = 0
    for key, of_key in sorted(keys.items(), key=lambda item: len(item[1])):
        checked = check_key(key, of_key, budget, deadline)
        nodes += checked.nodes
        if checked.verdict is not Verdict.VALID:
            faults.append(checked)
    faults.sort(key=lambda fault: fault.verdict is Verdict.UNKNOWN)
    breaches = find_breaches(simple, early_ms)
    breaches += tuple(islice(check_marks(simple, keys), BREACHES_MAX))
    verdict = faults[0].verdict if faults else Verdict.VALID
    return Check(
        Verdict.INVALID if breaches else verdict,
        len(keys),
        len(all_of_them),
        tuple(faults),
        nodes,
        breaches,
    )


def check_key(
    key: Text,
    operations: Sequence[Operation],
    budget: Budget = DEFAULT_BUDGET,
    deadline: float | None = None,
) -> KeyCheck:
    """Check the operations on one key."""
    until = budget.clock() + budget.seconds if deadline is None else deadline

    def go_on(nodes: int) -> bool:
        return nodes < budget.nodes and budget.clock() < until

    if budget.clock() >= until:
        return KeyCheck(key, Verdict.UNKNOWN, tuple(operations), 0, 0)
    evidence = Evidence(operations, go_on)
    found = search(moves_of(operations), go_on, evidence.contradicts)
    if found.explained is None:
        verdict = Verdict.UNKNOWN
    else:
        verdict = Verdict.VALID if found.explained else Verdict.INVALID
    return KeyCheck(key, verdict, tuple(operations), found.stuck_ns, found.nodes)
