"""Counts the work of a piece of code, independently of the speed of the host."""

import sys
from collections.abc import Callable


def count_calls(action: Callable[[], object]) -> int:
    """Return how many functions an action calls in this thread, including built-in functions."""
    calls = 0

    def on_event(_frame, event, _argument):
        nonlocal calls
        calls += event in {"call", "c_call"}

    before = sys.getprofile()
    sys.setprofile(on_event)
    try:
        action()
    finally:
        sys.setprofile(before)
    return calls
