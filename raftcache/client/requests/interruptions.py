"""Distinguishes the exception of a signal handler from an error of the code that it interrupts.

Job systems end a job at its time limit with such an exception. It can have any class, and so can
the errors of the application's codecs and classes, so only the traceback tells them apart.
"""

import signal
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import pairwise
from types import FrameType
from typing import Final

_HAS_VARARGS: Final = 4
"""The value of ``inspect.CO_VARARGS``. That module is slow to import."""
_CANCELLATIONS: Final = ("KeyboardInterrupt", "GeneratorExit", "CancelledError", "GreenletExit")
"""These are names, because asyncio is slow to import, and greenlet may not be installed."""


def raise_if_interruption(error: BaseException) -> None:
    """Raise a caught exception again if it comes from a signal handler."""
    if _is_interruption(error):
        raise error


def is_cancellation(error: BaseException | None) -> bool:
    """Return whether an exception asks the code to stop, instead of reporting that it has failed.

    Not every exception outside of ``Exception`` does: gevent's ``Timeout`` is a failure, and so is
    ``sys.exit(1)`` outside a signal handler.
    """
    if isinstance(error, BaseExceptionGroup):
        return all(map(is_cancellation, error.exceptions))
    if isinstance(error, SystemExit):
        return not error.code or _is_interruption(error)
    names = {kind.__name__ for kind in type(error).__mro__}
    return "Exception" not in names and not names.isdisjoint(_CANCELLATIONS)


def _is_interruption(error: BaseException) -> bool:
    entry = error.__traceback__
    if entry is None or entry.tb_next is None:  # a handler would have added its own frame
        return False
    frames = []
    while entry is not None:
        frames.append(entry.tb_frame)
        entry = entry.tb_next
    return any(_is_signal_handler(frame, caller) for caller, frame in pairwise(frames))


@contextmanager
def suppress_unless_interrupted(*kinds: type[BaseException]) -> Iterator[None]:
    """Suppress these exceptions, unless they come from a signal handler."""
    try:
        yield
    except kinds as error:
        raise_if_interruption(error)


def _is_signal_handler(frame: FrameType, caller: FrameType) -> bool:
    """Return whether a function has received its caller's frame, as every signal handler does.

    A handler that has deleted its arguments is recognized while it is installed.
    """
    code = frame.f_code
    variables = frame.f_locals
    count = code.co_argcount + code.co_kwonlyargcount + bool(code.co_flags & _HAS_VARARGS)
    for name in code.co_varnames[:count]:
        if name not in variables:
            handlers = map(signal.getsignal, range(1, signal.NSIG))
            return any(getattr(handler, "__code__", None) is code for handler in handlers)
        value = variables[name]
        if any(it is caller for it in (value if type(value) is tuple else (value,))):
            return True
    return False
