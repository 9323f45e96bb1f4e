"""Runs cleanup functions when the process exits normally.

``atexit`` is not enough: a child of ``multiprocessing`` may end with ``os._exit``, and a ``Pool``
kills its workers. Threads and other exit handlers can also start new work after the cleanup. Code
that starts background work must therefore call :func:`may_end_unnoticed`, and finish the work
immediately if the result is True.
"""

import atexit
import sys
import threading
from collections.abc import Callable
from typing import Any, Final

from .forks import generation, process_lock

_LAST: Final = -1_000
"""This priority makes our ``multiprocessing`` finalizer run after the application's finalizers."""


class _Exit:
    """The exit functions of one process."""

    def __init__(self) -> None:
        self.functions: dict[Callable[[], None], None] = {}
        self.is_unreliable = False
        """Whether the functions have already run, or may never run."""
        self._generation = generation()
        if (util := sys.modules.get("multiprocessing.util")) is not None:
            self._register_in(util)
            # A child imports the main module first, and then forgets all finalizers.
            util.register_after_fork(self, lambda same: same._register_in(util))  # noqa: SLF001

    def _register_in(self, util: Any) -> None:
        if self._generation == generation():
            util.Finalize(None, _run, exitpriority=_LAST)
            name = sys.modules["multiprocessing"].current_process().name
            self.is_unreliable |= util.is_exiting() or "PoolWorker-" in name


_exits: Final[dict[int, _Exit]] = {}
"""Keyed by fork generation, so that a child does not run the functions of its parent."""


def _own() -> _Exit:
    if (known := _exits.get(generation())) is not None:
        return known
    with process_lock():
        return _exits.setdefault(generation(), _Exit())


def register(function: Callable[[], None]) -> None:
    """Call ``function`` at the exit of this process, but not at the exit of its children.

    The function may be called more than once.
    """
    with process_lock():
        _own().functions[function] = None


def unregister(function: Callable[[], None]) -> None:
    """Undo :func:`register`."""
    _own().functions.pop(function, None)


def may_end_unnoticed() -> bool:
    """Return whether the process may exit normally without running the cleanup functions again."""
    return _own().is_unreliable


def _run() -> None:
    own = _own()
    own.is_unreliable = True
    for function in own.functions.copy():
        function()


atexit.register(_run)
if threading.current_thread() is threading.main_thread() and not threading.main_thread().is_alive():
    _run()  # imported by an exit handler, so it is too late to register with atexit
