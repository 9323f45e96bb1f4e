"""Interleaves measurements in rounds, so that other load on the host affects all of them."""

import sys
from collections.abc import Callable, Sequence
from statistics import median
from typing import TypeVar, TypeVarTuple

from .peers.work import Sample

Case = TypeVarTuple("Case")
Result = TypeVar("Result")


def in_rounds(
    measure: Callable[[*Case], Result],
    cases: Sequence[tuple[*Case]],
    rounds: int,
    *,
    alternate: bool = False,
) -> dict[tuple[*Case], list[Result]]:
    """Call ``measure(*case)`` for each case in each round; return the results by case.

    With ``alternate``, every second round has the reverse order.
    """
    results: dict[tuple[*Case], list[Result]] = {case: [] for case in cases}
    for number in range(rounds):
        print(f"round {number + 1} of {rounds}", file=sys.stderr)
        for case in reversed(cases) if alternate and number % 2 else cases:
            results[case].append(measure(*case))
    return results


def ratio(pairs: Sequence[tuple[Sample, Sample]], field: str) -> str:
    """Return the median, lowest and highest ratio of one field in (new, old) pairs of samples."""
    new, old = ([getattr(sample, field) for sample in side] for side in zip(*pairs, strict=True))
    return spread_of(new, old)


def spread_of(values: Sequence[float], references: Sequence[float]) -> str:
    """Return the median ratio of each value to its reference, with the lowest and highest."""
    ratios = [value / reference for value, reference in zip(values, references, strict=True)]
    return f"{median(ratios):.2f} [{min(ratios):.2f}-{max(ratios):.2f}]"
