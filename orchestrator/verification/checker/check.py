"""Checks a history, explains violations, and summarizes it."""

from collections.abc import Container

import msgspec

from .explain import (
    Contradiction,
    explain,
    explain_command,
    shrink,
    stuck_at,
)
from .history import ON_COLLECTIONS, History, Text
from .linearizability import DEFAULT_BUDGET, Budget, Check, Verdict, check
from .summary import Summary, summarize

VIOLATIONS_MAX = 5
"""How many keys are explained. One violation often affects many keys."""


class Violation(msgspec.Struct, frozen=True):
    """A broken promise."""

    key: Text
    sentence: str
    contradiction: Contradiction


class Judgement(msgspec.Struct, frozen=True):
    """The verdict and its reasons."""

    verdict: Verdict
    violations: tuple[Violation, ...]
    """Contradictions across keys first, then the first few invalid keys, with a few operations
    each."""
    check: Check
    summary: Summary


def judge(
    history: History, budget: Budget = DEFAULT_BUDGET, ignored: Container[Text] = ()
) -> Judgement:
    """Check a history, explain what is wrong, and summarize it.

    The budget is for the check. Each explanation may cost as much again. The ``ignored`` keys are
    not checked.
    """
    checked = check(history.operations, budget, early_ms=history.header.early_ms, ignored=ignored)
    violations = [
        Violation(breach.key, breach.sentence, Contradiction(breach.operations, (), minimal=True))
        for breach in checked.breaches[:VIOLATIONS_MAX]
    ]
    for fault in checked.faults[:VIOLATIONS_MAX]:
        if fault.verdict is not Verdict.INVALID:
            break
        if fault.operations[0].op in ON_COLLECTIONS:
            contradiction = stuck_at(fault.operations, fault.stuck_ns)
            sentence = explain_command(contradiction.operations[0], history.start_ns)
        else:
            contradiction = shrink(fault.operations, fault.stuck_ns, budget)
            sentence = explain(contradiction, fault.operations, history.start_ns)
        violations.append(Violation(fault.key, sentence, contradiction))
    return Judgement(checked.verdict, tuple(violations), checked, summarize(history, ignored))
