"""Lets long computations report progress, so that a busy node can still send heartbeats.

Decoding, applying and answering one request can take longer than an election timeout. Every loop
whose length depends on the request therefore reports progress. Code that hangs reports nothing, so
a hung leader is still replaced. The listener is called in the middle of the work, so it must not
read or change the store.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from itertools import chain
from typing import Final, TypeVar

ITEMS_PER_REPORT: Final = 32
"""If one item can take more than a fraction of a millisecond, report progress for each item."""
REPORTED_BYTES: Final = 1024 * 1024
"""Copying and hashing a frame or entry above this size is slow enough to need a progress report."""

_T = TypeVar("_T")
_listener: ContextVar[Callable[[], None]] = ContextVar("listener", default=lambda: None)


@contextmanager
def listen_to_progress(listener: Callable[[], None]) -> Iterator[None]:
    """Call ``listener`` whenever this thread reports progress inside the ``with`` block."""
    token = _listener.set(listener)
    try:
        yield
    finally:
        _listener.reset(token)


def report_progress() -> None:
    """Report that a step of a computation is done."""
    _listener.get()()


def with_progress(items: Sequence[_T]) -> Iterable[_T]:
    """Wrap a sequence so that iterating over it reports progress. Iterate only once."""
    return items if len(items) <= ITEMS_PER_REPORT else chain.from_iterable(_slices(items))


def _slices(items: Sequence[_T]) -> Iterator[Sequence[_T]]:
    for start in range(0, len(items), ITEMS_PER_REPORT):
        yield items[start : start + ITEMS_PER_REPORT]
        report_progress()
