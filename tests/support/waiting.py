"""Waiting for a condition. Tests never wait for a fixed time."""

import asyncio
import inspect
import time
from collections.abc import Callable

BOUND_S = 60.0
"""How long a condition may take on a busy host before the test fails."""


def wait_until(condition: Callable, what: str = "", seconds: float = BOUND_S, *, pause_s=0.01):
    """Call ``condition`` until its result is true, and return that result."""
    deadline = time.monotonic() + seconds
    while not (found := condition()):
        _check_deadline(deadline, seconds, what, condition)
        time.sleep(pause_s)
    return found


async def async_wait_until(condition: Callable, what: str = "", seconds: float = BOUND_S):
    """Like ``wait_until``, in an event loop. The condition may be a coroutine function."""
    deadline = time.monotonic() + seconds
    while True:
        found = condition()
        if found := await found if inspect.isawaitable(found) else found:
            return found
        _check_deadline(deadline, seconds, what, condition)
        await asyncio.sleep(0.002)


def wait_for_count(count: Callable[[], int], wanted: int, what: str = "") -> None:
    """Wait until ``count`` reaches ``wanted``. Each increase renews the time limit."""
    reached = count()
    while reached < wanted:
        reached = wait_until(lambda last=reached: (now := count()) > last and now, what)


def _check_deadline(deadline: float, seconds: float, what: str, condition: Callable) -> None:
    assert time.monotonic() < deadline, f"not within {seconds} s: {what or condition}"
