"""Decides whether a history is linearizable: each operation takes effect between call and return.

Linearizability is local: a history is linearizable if the operations on each key are. So each key
is searched separately, keys with few operations first, so that a hard key doesn't use up the time
of the others. When the budget ends, the verdict is ``unknown``.
"""

import enum
import time
from collections.abc import Callable, Container, Iterable, Sequence
from itertools import islice

import msgspec

from .collection_search import search_collection
from .history import EARLY_MS, ON_COLLECTIONS, Operation, Text
from .job_claims import check_claims
from .marks import check_marks
from .moves import moves_of
from .projection import by_key
from .revisions import Breach, find_breaches
from .search import Evidence, search
from .simplify import simplify

BREACHES_MAX = 20
SECONDS_MAX = 60.0
NODES_MAX = 2_000_000
"""For one key's search. A node takes about 300 bytes."""


class Verdict(enum.Enum):
    """The verdict for a key or a history."""

    VALID = "valid"
    INVALID = "invalid"
    UNKNOWN = "unknown"
    """The budget ended before the search did."""


_VERDICTS = {True: Verdict.VALID, False: Verdict.INVALID, None: Verdict.UNKNOWN}


class Budget(msgspec.Struct, frozen=True, kw_only=True):
    """The limits of a check. If they are too small, verdicts become ``unknown``."""

    seconds: float = SECONDS_MAX
    """For all keys together."""
    nodes: int = NODES_MAX
    """For each key."""

    def start(self) -> Callable[[int], bool]:
        """Return a function that tells whether the budget lasts, given the number of nodes."""
        deadline = time.monotonic() + self.seconds
        return lambda nodes: nodes < self.nodes and time.monotonic() < deadline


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
    operations: Iterable[Operation],
    budget: Budget = DEFAULT_BUDGET,
    *,
    early_ms: int = EARLY_MS,
    ignored: Container[Text] = (),
) -> Check:
    """Check a history that began with an empty store, except for the ``ignored`` keys.

    ``early_ms``: keys and sessions may expire this much before their TTL ends.
    """
    all_of_them = list(operations)
    simple = simplify(all_of_them)
    keys = by_key(simple, early_ms)
    go_on = budget.start()
    by_size = sorted(keys.items(), key=lambda item: len(item[1]))
    checked = [_check_key(key, of_key, go_on) for key, of_key in by_size if key not in ignored]
    faults = [key_result for key_result in checked if key_result.verdict is not Verdict.VALID]
    faults.sort(key=lambda fault: fault.verdict is Verdict.UNKNOWN)
    breaches: tuple[Breach, ...] = ()
    for found in (
        find_breaches(simple, early_ms),
        check_marks(simple, keys),
        check_claims(all_of_them),
    ):
        breaches += tuple(islice((each for each in found if each.key not in ignored), BREACHES_MAX))
    verdict = faults[0].verdict if faults else Verdict.VALID
    return Check(
        Verdict.INVALID if breaches else verdict,
        len(keys),
        len(all_of_them),
        tuple(faults),
        sum(key_result.nodes for key_result in checked),
        breaches,
    )


def _check_key(
    key: Text, operations: Sequence[Operation], go_on: Callable[[int], bool]
) -> KeyCheck:
    """Check the operations on one key."""
    on_collection = {operation.op in ON_COLLECTIONS for operation in operations}
    if not go_on(0) or len(on_collection) > 1:  # No model has both strings and collections.
        return KeyCheck(key, Verdict.UNKNOWN, tuple(operations), 0, 0)
    if True in on_collection:
        explained, stuck, nodes = search_collection(operations, go_on)
        stuck_ns = 0 if stuck is None else stuck.return_ns or 0
        return KeyCheck(key, _VERDICTS[explained], tuple(operations), stuck_ns, nodes)
    evidence = Evidence(operations, go_on)
    found = search(moves_of(operations), go_on, evidence.contradicts)
    return KeyCheck(key, _VERDICTS[found.explained], tuple(operations), found.stuck_ns, found.nodes)
