"""Lets the commands of a database for jobs wait for a majority while their client stays connected.

Such a client is a :class:`Caller`. The task of its command has it in ``CALLERS``, so that each
request on the command's way waits, however deep it is made. Other tasks have no callers.
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from contextvars import ContextVar
from typing import Any, Final, TypeAlias, TypeVar

from ...errors import (
    InternalError,
    NoLeader,
    NotLeader,
    Overloaded,
    RequestError,
    Timeout,
    Unreachable,
)
from .replies import ReplyError

PAUSE_SECONDS: Final = 0.05
"""Before each check for a majority, so that requests that fail at once cause no busy loop."""
PROLONGATIONS_MAX: Final = 2
"""How often a write gets more time although the cluster answers reads."""

_T = TypeVar("_T")


class Caller:
    """The client of a connection."""

    def __init__(self) -> None:
        self.departure: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.is_worker = False
        """Whether it has ever taken a job, or waited for a job (``job_writes``)."""
        self.timeouts = 0
        """How often its present commands have timed out although the cluster answered."""

    def leave(self) -> None:
        """Record that it sends nothing more, or that the gateway stops."""
        if not self.departure.done():
            self.departure.set_result(None)


Callers: TypeAlias = tuple[Caller, ...]
"""Those who wait for the same work. Empty: the work fails at its deadline."""

CALLERS: Final[ContextVar[Callers]] = ContextVar("callers", default=())


def any_stays(callers: Callers) -> bool:
    """Return whether one of them is still connected."""
    return not all(caller.departure.done() for caller in callers)


def is_unavailable(error: RequestError | ReplyError, *, writes: bool) -> bool:
    """Return whether a command has done nothing, only because the cluster has not answered."""
    if isinstance(error, ReplyError):
        return error.text.startswith(b"UNAVAILABLE")
    if error.applied == "no":
        return isinstance(error, NoLeader | NotLeader | Overloaded | Unreachable)
    return not writes and not isinstance(error, InternalError)


class Outage:
    """Finds out for all callers when a majority answers again.

    ``check`` reads from the cluster, and ``start`` runs a task. ``seconds`` is the time limit of a
    request. While an outage lasts, commands with callers are not sent: so those of a client that
    leaves can be dropped.
    """

    def __init__(
        self,
        check: Callable[[], Awaitable[object]],
        start: Callable[[Coroutine[Any, Any, None]], asyncio.Task[None]],
        seconds: float,
    ) -> None:
        self._check = check
        self._start = start
        self._seconds = seconds
        self._checking: asyncio.Task[None] | None = None
        self.failed_checks = 0

    @property
    def is_on(self) -> bool:
        """Whether a request has found no majority, and none has answered since."""
        return self._checking is not None

    async def wait(self, callers: Callers) -> bool:
        """Wait until a majority answers. False: all callers have left."""
        if self._checking is None and callers:
            self._checking = self._start(self._check_until_answered())
        for caller in callers:
            if self._checking is not None:
                ends = (self._checking, caller.departure)
                await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
        return any_stays(callers)

    async def may_retry(self, callers: Callers, error: object) -> bool:
        """Wait until a majority answers; return whether a request that has failed is sent again.

        A read that keeps timing out although the cluster answers is too slow, and must end.
        """
        failed_checks = self.failed_checks
        if not await self.wait(callers):
            return False
        if isinstance(error, Timeout) and self.failed_checks == failed_checks:
            for caller in callers:
                caller.timeouts += 1
        return any(caller.timeouts <= PROLONGATIONS_MAX for caller in callers)

    async def repeat(self, attempt: Callable[[], Awaitable[_T]], *, writes: bool = False) -> _T:
        """Make an attempt, and others while it is ``UNAVAILABLE`` and one of ``CALLERS`` stays."""
        while True:
            try:
                return await attempt()
            except (RequestError, ReplyError) as error:
                if not (
                    is_unavailable(error, writes=writes)
                    and await self.may_retry(CALLERS.get(), error)
                ):
                    raise

    def prolongation(
        self, callers: Callers, on_timeout: Callable[[], object]
    ) -> Callable[[], Awaitable[float]]:
        """Return what gives more time to a write whose outcome is unknown.

        A write that keeps failing although reads are answered, as on a full disk, must end: other
        writes wait behind it.
        """
        left = PROLONGATIONS_MAX

        async def prolong() -> float:
            nonlocal left
            on_timeout()
            failed_checks = self.failed_checks
            if not await self.wait(callers):
                return 0
            left = left - 1 if self.failed_checks == failed_checks else PROLONGATIONS_MAX
            return self._seconds if left >= 0 else 0

        return prolong

    async def _check_until_answered(self) -> None:
        try:
            while True:
                await asyncio.sleep(PAUSE_SECONDS)
                try:
                    await self._check()
                except RequestError as error:
                    self.failed_checks += 1
                    if is_unavailable(error, writes=False):
                        continue
                return
        finally:
            self._checking = None
