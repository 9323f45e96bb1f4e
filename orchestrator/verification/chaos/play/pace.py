"""The order of a play's steps and undoings, their times in slow motion, and the Enter key."""

import math
import os
import select
import sys
from bisect import bisect_left
from collections.abc import Sequence

from msgspec.structs import replace

from ....errors import UsageError
from ..injection.record import Fault
from ..scenario import CAPTION_ONLY, FAULTS, REVERSIBLE_FAULTS, ScheduledStep


def stretch(
    planned: Sequence[ScheduledStep], end_ms: int, extra_ms: int
) -> tuple[list[ScheduledStep], int]:
    """Return the steps and the end with more time after each fault, in the same order."""
    faults = [due for due in planned if due.step.action in FAULTS]
    timed_ms = {due.at_ms for due in faults if not due.step.follows}  # These may strike together.
    faults_ms = sorted([*timed_ms, *(due.at_ms for due in faults if due.step.follows)])

    def later(at_ms: int) -> int:
        return at_ms + extra_ms * bisect_left(faults_ms, at_ms)

    def stretched(due: ScheduledStep) -> ScheduledStep:
        for_ms = due.step.for_ms and later(due.at_ms + due.step.for_ms) - later(due.at_ms)
        sleep_ms = later(due.at_ms + due.step.sleep_ms) - later(due.at_ms)
        step = replace(due.step, for_ms=for_ms, sleep_ms=sleep_ms)
        return replace(due, at_ms=later(due.at_ms), step=step)

    return list(map(stretched, planned)), later(end_ms)


def without_sleeps(planned: Sequence[ScheduledStep]) -> list[ScheduledStep]:
    """Return the steps for a presenter, who sets the pace. Only the captions of sleeps stay."""

    def awake(due: ScheduledStep) -> ScheduledStep:
        caption = replace(due.step, action=CAPTION_ONLY, selector="", sleep_ms=0)
        return replace(due, step=caption) if due.step.sleep_ms else due

    return [awake(due) for due in planned if due.step.caption or not due.step.sleep_ms]


def find_next(
    planned: Sequence[ScheduledStep], faults: Sequence[Fault], *, is_blocked: bool = False
) -> ScheduledStep | Fault | None:
    """Return the step or the undoing that follows the executed steps in ``faults``, if any.

    While the cluster ``is_blocked``, a step with ``when: ready`` follows the faults' planned ends.
    """

    def end_ms(fault: Fault) -> float:
        return fault.planned_ms + (planned[fault.number - 1].step.for_ms or math.inf)

    in_force = [
        fault
        for fault in reversed(faults)
        if fault.action in REVERSIBLE_FAULTS and not fault.skipped and fault.undone_ms is None
    ]
    ending = min(in_force, key=end_ms, default=None)
    if len(faults) == len(planned):
        return ending
    due = planned[len(faults)]
    if ending is None or end_ms(ending) == math.inf:
        return due
    return ending if end_ms(ending) <= due.at_ms or (is_blocked and due.step.when_ready) else due


def describe_next(upcoming: ScheduledStep | Fault | None) -> str:
    """Return a result of :func:`find_next` in words. Commands may have secrets, and are hidden."""
    if upcoming is None:
        return ""
    if isinstance(upcoming, Fault):
        return f"undo {upcoming.action} {upcoming.words or ', '.join(upcoming.targets)}"
    step = upcoming.step
    if step.action == CAPTION_ONLY:
        return "continue"
    if step.action == "start" and step.selector == "down":
        return "start the nodes that are down"
    return "run a command" if step.action == "run" else f"{step.action} {step.selector}"


def read_enter(seconds: float) -> bool:
    """Wait for one character of the standard input; return whether it was Enter.

    Raises:
        UsageError: the input has ended.
    """
    try:
        if not select.select([sys.stdin], [], [], seconds)[0]:
            return False
        typed = os.read(sys.stdin.fileno(), 1)
    except OSError:  # as under nohup
        typed = b""
    if not typed:
        raise UsageError(
            "--step waits for Enter, but the input has ended",
            hint="use a terminal (docker exec -it), or leave out --step",
        )
    return typed == b"\n"
