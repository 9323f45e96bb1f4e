"""Knows whether the gateway reaches a quorum, and retries the commands that wait through an outage.

A request is retried only if it has certainly changed nothing. A write whose outcome is unknown is
never retried here: its deadline is extended, and the client resends it with the same sequence
number, so that the nodes apply it once.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable, Coroutine
from time import monotonic
from typing import Any, Final, TypeVar

from raftcache.errors import IndefiniteError, NoLeader, RequestError, Timeout, Unreachable
from raftcache.gateway.redis.commands.error_replies import cause_of, is_unavailable, reply_of
from raftcache.gateway.redis.resp.replies import ReplyError, unavailable

from .context import CommandContext

FRESH_SECONDS: Final = 0.5
"""How long the result of a successful probe stays valid."""
RETRY_SECONDS: Final = 0.05
"""The pause before a probe after a failure, so that immediate failures cause no busy loop."""

_NOT_SENT: Final = "it was not sent, because earlier commands are unanswered"
_T = TypeVar("_T")


def drop_traceback(error: Exception) -> None:
    """Free the encoded request in the frames of an error, which is part of a reference cycle.

    The garbage collector counts objects and not bytes, so it would let many large requests pile up.
    """
    error.__traceback__ = error.__context__ = None


class Quorum:
    """Tracks whether the gateway can reach a majority of the nodes.

    ``probe`` sends a linearizable read. ``start`` runs a coroutine as a background task.
    ``await_space`` pauses a write that waits for space, and returns whether to retry.
    """

    def __init__(
        self,
        probe: Callable[[], Awaitable[object]],
        start: Callable[[Coroutine[Any, Any, None]], asyncio.Task[None]],
        await_space: Callable[[CommandContext], Awaitable[bool]],
    ) -> None:
        self._probe = probe
        self._start = start
        self._await_space = await_space
        self._probing: asyncio.Task[None] | None = None
        self._recovering: asyncio.Task[None] | None = None
        self._probe_error: RequestError | None = None
        self._probe_answered_at = -math.inf
        self._probe_failed_at = -math.inf
        self._request_failed_at = -math.inf
        self._recovered_at = -math.inf

    @property
    def is_reached(self) -> bool:
        """Whether the last probe was answered."""
        return self._probe_error is None

    @property
    def has_just_answered(self) -> bool:
        """Whether :meth:`require` has nothing to wait for."""
        return self.is_reached and monotonic() - self._probe_answered_at < FRESH_SECONDS

    @property
    def is_recovering(self) -> bool:
        """Whether a request has failed, and commands are waiting for a successful probe."""
        return self._recovering is not None

    def defers(self, context: CommandContext) -> bool:
        """Return whether a command must wait for the end of an outage before it is sent.

        A command that was never sent can be dropped if its client leaves.
        """
        return self.is_recovering and context.waits.for_quorum

    def has_failed_since(self, moment: float) -> bool:
        """Return whether any request was unanswered after a time of the monotonic clock."""
        return self._request_failed_at >= moment

    def has_recovered_since(self, moment: float) -> bool:
        """Return whether an outage has ended after a time of the monotonic clock."""
        return self._recovered_at >= moment

    def check_after_queueing(self, context: CommandContext, queued_at: float) -> None:
        """Fail a command that has queued behind unanswered requests, so timeouts do not add up.

        Raises:
            Unreachable: A request has failed since, and the command does not wait through outages.
        """
        if self.has_failed_since(queued_at) and not context.waits_through_outage:
            raise Unreachable(_NOT_SENT)

    def report_unanswered(self) -> None:
        """Record that the cluster has not answered a request in time."""
        self._request_failed_at = monotonic()

    def report(self, error: RequestError) -> None:
        """Record the error of a request, if it means that the cluster has not answered."""
        if isinstance(error, IndefiniteError | NoLeader | Unreachable) and error.applied != "yes":
            self.report_unanswered()

    def report_not_sent(self) -> RequestError:
        """Record that a request could not be sent in time, and return its error."""
        self.report_unanswered()
        return Unreachable(_NOT_SENT)

    def check(self) -> asyncio.Task[None]:
        """Return the running probe, or start a probe."""
        if self._probing is None or self._probing.done():
            self._probing = self._start(self._probe_once())
        return self._probing

    async def require(self, context: CommandContext) -> None:
        """Wait for a quorum: through a failover, but only briefly if the last probe has failed.

        Raises:
            ReplyError: The cluster has not answered.
        """
        if self.defers(context):
            raise reply_of(self.report_not_sent(), writes=False)
        if not self.has_just_answered:
            await asyncio.wait([self.check()], timeout=None if self.is_reached else FRESH_SECONDS)
        if (error := self._probe_error) is not None:
            self.report_unanswered()
            raise unavailable(f"{cause_of(error)} ({error})")

    async def retry(
        self,
        attempt: Callable[[], Awaitable[_T]],
        context: CommandContext,
        *,
        writes: bool = False,
        failure: RequestError | ReplyError | None = None,
    ) -> _T:
        """Return the result of ``attempt``, and retry after an outage if the wait policy allows.

        ``failure`` is the error of a first attempt that the caller has made.
        """
        while True:
            if failure is not None and not (
                is_unavailable(failure, writes=writes)
                and await self._await_recovery(context, timed_out=isinstance(failure, Timeout))
            ):
                raise failure
            try:
                return await attempt()
            except (RequestError, ReplyError) as error:
                if not context.waits.for_quorum:
                    raise
                failure = error
                drop_traceback(error)

    async def extend(self, context: CommandContext) -> float:
        """Return the seconds to add to the deadline of a write with an unknown outcome.

        Return 0 if the gateway should stop waiting for the outcome.
        """
        self.report_unanswered()
        is_extended = await self._await_recovery(context, timed_out=True)
        return context.deadline.seconds if is_extended else 0

    async def _await_recovery(self, context: CommandContext, *, timed_out: bool) -> bool:
        """Wait for a quorum, or until the clients disconnect. Return whether to continue."""
        if context.callers and context.callers[0].worker.lacks_space:
            return await self._await_space(context)
        began = monotonic()
        if self._recovering is None:
            self._recovering = self._start(self._probe_until_answered())
        recovering = self._recovering
        for caller in context.callers:
            await asyncio.wait((recovering, caller.departure), return_when=asyncio.FIRST_COMPLETED)
        if context.extend(timed_out=timed_out, had_outage=self._probe_failed_at >= began):
            return True
        self.report_unanswered()
        return False

    async def _probe_until_answered(self) -> None:
        try:
            while True:
                await asyncio.sleep(RETRY_SECONDS)
                await self.check()
                error = self._probe_error
                if error is None or not is_unavailable(error, writes=False):
                    return
        finally:
            self._recovering = None
            self._recovered_at = monotonic()

    async def _probe_once(self) -> None:
        try:
            await self._probe()
        except RequestError as error:
            self._probe_error = error
            self._probe_failed_at = monotonic()
        else:
            self._probe_error = None
            self._probe_answered_at = monotonic()
