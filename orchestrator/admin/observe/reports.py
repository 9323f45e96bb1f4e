"""Collects reports of ``inspect`` for screens that also work without them."""

import time
from collections.abc import Callable, Sequence
from typing import Any, TypeVar

from raftcache.client.requests.steps import Pause, run_steps
from raftcache.errors import RequestError
from raftcache.monitoring.inspection.steps import ANSWER_SECONDS, Ask, Collection

from .probe import Prober

T = TypeVar("T")


def try_report(
    prober: Prober,
    answering: Callable[[], Sequence[str]],
    steps: Collection[T],
    seconds: float = ANSWER_SECONDS,
) -> T | None:
    """Return a report of the nodes that ``answering`` returns; None if no node gives it."""

    def perform(step: Ask | Pause) -> object:
        if isinstance(step, Pause):
            time.sleep(step.seconds)
            return None
        return prober.ask(step.nodes or answering(), step.request, seconds)

    performed: Any = steps
    try:
        report: T = run_steps(performed, perform)
    except RequestError:
        return None
    return report
