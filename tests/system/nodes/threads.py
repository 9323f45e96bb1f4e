"""Clients that work in threads during a ``with`` block."""

import threading
from collections.abc import Callable, Iterable
from typing import Self

from tests.support.waiting import BOUND_S


class ClientThreads:
    """Runs each function in a thread. The functions return when ``stopping`` is set."""

    def __init__(self, functions: Iterable[Callable[[threading.Event], None]]) -> None:
        self._stopping = threading.Event()
        self._threads = [
            threading.Thread(target=function, args=(self._stopping,), daemon=True)
            for function in functions
        ]

    def __enter__(self) -> Self:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopping.set()
        for thread in self._threads:
            thread.join(2 * BOUND_S)
            assert not thread.is_alive(), "a call has not returned long after its deadline"
