"""Detects the end of a ``with`` block even if its ``__exit__`` was interrupted before it started.

The same applies to ``async with`` and ``__aexit__``. Programs that limit their tasks with signals,
as Celery and ``signal.alarm`` do, need this: the lock or job would stay theirs until they end.

A signal handler can raise an exception after ``__exit__`` is called and before its first line runs.
No code inside the method can prevent that. But the ``with`` statement looks the method up at the
start and keeps a reference to it until the block has ended. So each block gets a method object of
its own, and the finalizer of that object runs at the end of the block.
"""

import threading
import weakref
from collections.abc import Callable
from functools import partial
from typing import Any, TypeAlias, TypeVar, cast

F = TypeVar("F", bound=Callable[..., Any])


class _Exit:
    """A descriptor that replaces the method ``__exit__`` of a class."""

    def __init__(self, function: Callable[..., Any]) -> None:
        self._function = function
        self.__doc__ = function.__doc__

    def __get__(self, instance: Any, owner: type) -> Callable[..., Any]:
        if instance is None:
            return self._function
        # Not a Python function: the traceback of an exception would keep that alive.
        method = partial(self._function, instance)
        _last.method = weakref.ref(method)
        return method


_last = threading.local()
"""The method that this thread looked up last, until a block was entered with it."""

Block: TypeAlias = Callable[[], object | None]
"""A weak reference to the method object that a ``with`` statement keeps until it ends."""


def noticed_end(function: F) -> F:
    """Decorate ``__exit__`` or ``__aexit__``, so that :func:`entered` works in ``__enter__``."""
    return cast("F", _Exit(function))


def entered() -> Block:
    """Return the block that is being entered. Call this first in ``__enter__``."""
    block: Block = getattr(_last, "method", _none)
    _last.method = _none  # an inner block may be entered without a `with` statement
    return block


def at_end(block: Block, function: Callable[[], object]) -> None:
    """Call a function when a block has ended, after its ``__exit__``.

    Without a ``with`` statement, as in an ``ExitStack``, the function is never called.
    """
    method = block()
    if method is not None:
        weakref.finalize(method, function).atexit = False


def after_aexit(function: Callable[..., None]) -> Callable[..., None]:
    """Delay the calls of a function until ``__aexit__`` has begun, just after :func:`at_end`."""
    import asyncio  # noqa: PLC0415 - slow to import, and blocking clients do not need it

    loop = asyncio.get_running_loop()

    def schedule(*args: Any) -> None:
        if not loop.is_closed():
            loop.call_soon_threadsafe(function, *args)

    return schedule


def _none() -> None:
    return None
