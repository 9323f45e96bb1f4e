"""How the threads of blocking clients wait for a lock, a job or another caller's result.

A watch has its own connection, so only the threads that have waited longest use a watch. Further
threads ask the leader from time to time, and hold no connection in between.
"""

import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final

from .connections.shared import descriptors
from .forks import generation
from .requests.clock import left, now_s
from .requests.specs import RequestSpec
from .requests.steps import Changed
from .watch import REPLY_MS, RETRIED, Cursor, Watch

_PAUSE_S_MIN: Final = 0.02
_PAUSE_S_MAX: Final = 0.5
"""Within these bounds, a thread pauses for a quarter of the time that it has waited."""
_CHECK_S_MAX: Final = 10.0

_waiting: Final[dict[int, list[Cursor[Any]]]] = {}
"""The waits of the process, oldest first. Keyed by fork generation."""


def await_change(
    step: Changed,
    cursor: Cursor[Any],
    start_watch: Callable[[Cursor[Any]], Watch[Any]],
    perform: Callable[[RequestSpec[None], float], None],
) -> object | None:
    """Return the first event of ``cursor``, or None after the timeout of the step."""
    waiting = _waiting.setdefault(generation(), [])
    began = now_s()
    deadline = began + step.seconds
    try:
        waiting.append(cursor)
        while cursor not in waiting[: descriptors.watches_max()]:
            if step.kept is not None:
                step.kept.close()
            pause = max(_PAUSE_S_MIN, (now_s() - began) / 4)
            time.sleep(min(pause, _PAUSE_S_MAX, left(deadline)))
            with suppress(*RETRIED):
                perform(cursor.check(), min(left(deadline) + REPLY_MS / 1_000, _CHECK_S_MAX))
            if cursor.has_events or left(deadline) == 0:
                return cursor.next_event()
        if step.kept is not None:
            return step.kept.next(partial(start_watch, cursor), left(deadline))
        with start_watch(cursor) as watch:
            return watch.next(left(deadline))
    finally:
        with suppress(ValueError):  # a signal handler has raised an exception before it was added
            waiting.remove(cursor)
