"""Keeps a client's background threads and tasks running after an unexpected exception."""

from collections.abc import Callable
from contextlib import suppress
from types import TracebackType
from typing import Final

from raftcache.client.requests.listeners import logger

RESTART_S: Final = 0.1
"""The delay before failed background work is retried."""


class Guard:
    """A context manager that logs and suppresses exceptions.

    An exception propagates if ``passes`` returns True for it. ``what`` names the work in the log.
    If consecutive attempts raise the same type of exception, only the first is logged.
    """

    def __init__(
        self, what: str, passes: Callable[[BaseException], bool] = lambda _error: False
    ) -> None:
        self._what = what
        self._passes = passes
        self._last_kind: type[BaseException] | None = None

    def __enter__(self) -> None:
        """Begin an attempt."""

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> bool:
        """Return whether an exception is suppressed."""
        is_repeated = kind is self._last_kind
        self._last_kind = kind
        if error is None or self._passes(error):
            return False
        if not is_repeated:
            with suppress(BaseException):  # the application's log handlers and filters may raise
                logger().error("%s failed; the client continues", self._what, exc_info=error)
        return True
