"""Shortens the start and the exit of a process."""

import gc
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def permanent_imports() -> Iterator[None]:
    """Keep the garbage collector from examining the modules that a new process imports.

    They stay in use until the exit. This exempts all present objects, so a library must not use it.
    """
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()
