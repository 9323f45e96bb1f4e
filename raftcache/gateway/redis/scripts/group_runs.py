"""Runs a group of transactions in a Lua process, and serves the reads that the process requests."""

import asyncio
import logging
import math
from collections.abc import Callable
from functools import partial
from time import monotonic
from typing import Final

from raftcache.errors import InternalError, RequestError
from raftcache.gateway.redis.commands.plans import constant
from raftcache.gateway.redis.resp.replies import ReplyError

from .checks import check_changes, check_written_keys
from .messages import (
    Answer,
    Ending,
    Escalated,
    Failed,
    Finished,
    Mode,
    Progress,
    Request,
    Run,
    Script,
    Stopped,
)
from .steps import Responder, sources_of, step_of, writable_keys
from .transactions import ScriptTransaction, has_outcome
from .workers import NoWorkerError, StoppedError

GROUP_SECONDS: Final = 0.1
"""No further transaction joins a commit after this many seconds."""
READING_PERIODS: Final = 4
"""How often a group that is still reading from the cluster gets another ``GROUP_SECONDS``.

With slow round trips, groups would otherwise shrink to one script per commit.
"""
SLOW_SHARE: Final = 0.25
"""A script that still reads after this share of a command's timeout is escalated."""

_log = logging.getLogger("raftcache.gateway")


class GroupRun:
    """One attempt to run the transactions that will share a commit.

    Transactions that do not run are removed from ``group``. If the run is slow, the transactions
    behind the running transaction are removed, and ``on_shortened`` is called.
    """

    def __init__(
        self, group: list[ScriptTransaction], responder: Responder, on_shortened: Callable[[], None]
    ) -> None:
        self._group = group
        self._members = list(group)
        self._responder = responder
        self._on_shortened = on_shortened
        self._position = 0
        """The position of the transaction that ran last."""
        self._request_count = 0
        self._slow_at = math.inf
        self._limit = asyncio.timeout_at(group[0].expires_at)
        self._timer: asyncio.TimerHandle

    async def run(self, run: Run) -> Finished | None:
        """Return the Lua process's validated result, or None if nothing may be committed."""
        group = self._group
        try:
            async with self._limit:
                ending = await self._call_worker(run)
            if self._responder.failure is not None:
                raise self._responder.failure
        except TimeoutError:
            if not self._position:
                group[0].time_out()
            del group[self._position or 1 :]
        except NoWorkerError as error:
            group[0].set_outcome(error.detached())
        except StoppedError as error:
            _stop(group, self._position, error)
        else:
            return None if has_outcome(group[0]) else self._checked(ending)
        return None

    def _checked(self, ending: Ending) -> Finished | None:
        group = self._group
        if isinstance(ending, (Stopped, Escalated)) and self._position:
            del group[self._position :]
        elif isinstance(ending, Escalated) and (refusal := group[0].refusal):
            reason = f"it is too large for one request, and a large transaction failed: {refusal}"
            _stop(group, 0, StoppedError(reason))
        elif isinstance(ending, Escalated):
            group[0].leave_scheduler(ending)
        elif isinstance(ending, Stopped):
            _stop(group, 0, StoppedError(ending.reason))
        elif isinstance(ending, Failed):
            raise error_of_failure(ending)
        elif len(ending.replies) <= len(group):
            check_changes(ending.changes, may_write=group[0].rights.may_write)
            steps = (step for member in group for step in member.steps)
            check_written_keys(ending.changes, writable_keys(steps))
            del group[len(ending.replies) or len(group) :]
            return None if any(map(has_outcome, group)) else ending
        return None

    async def _call_worker(self, run: Run) -> Ending:
        for member in self._members:
            run.transactions.append([step.task for step in member.steps])
            run.sources |= sources_of(member.steps)
        async with self._group[0].rights.workers.take() as worker:
            if run.mode is Mode.OPTIMISTIC:
                self._slow_at = monotonic() + SLOW_SHARE * self._group[0].context.deadline.seconds
            progress = worker.progress
            progress[Progress.TRANSACTION] = progress[Progress.TASK] = 0
            progress[Progress.LIMIT] = len(self._members)
            self._start_period(progress, READING_PERIODS)
            try:
                return await worker.call(run, partial(self._respond, progress))
            finally:
                self._timer.cancel()
                self._position = progress[Progress.TRANSACTION]

    async def _respond(self, progress: memoryview, request: Request) -> Answer:
        self._request_count += 1
        position = progress[Progress.TRANSACTION]
        if not position and monotonic() > self._slow_at:
            self._members[0].leave_scheduler(Escalated([], writes=False))
            return Answer(has_failed=True)
        step = self._members[position].steps[progress[Progress.TASK]]
        return await self._responder.respond(request, step)

    def _start_period(self, progress: memoryview, periods_left: int) -> None:
        self._timer = asyncio.get_running_loop().call_later(
            GROUP_SECONDS, self._end_period, progress, periods_left, self._request_count
        )

    def _end_period(self, progress: memoryview, periods_left: int, earlier_count: int) -> None:
        """Handle the timer of a slow run: remove the transactions that have not started yet.

        If the group has made requests since the timer began, it is still fetching keys. The timer
        then restarts instead, up to ``periods_left`` times.
        """
        if periods_left and self._request_count > earlier_count:
            self._start_period(progress, periods_left - 1)
            return
        group = self._group
        progress[Progress.LIMIT] = 1
        del group[progress[Progress.TRANSACTION] + 1 :]
        if len(group) > 1 and not self._limit.expired():
            # The first transaction needs enough time to run again without the slow transaction.
            self._limit.reschedule((monotonic() + group[0].expires_at) / 2)
        self._on_shortened()


def _stop(group: list[ScriptTransaction], position: int, error: StoppedError) -> None:
    """Fail the transaction at ``position``, because one of its scripts or commands was stopped.

    The other transactions of the group can then run again.
    """
    if position >= len(group):
        return
    transaction = group[position]
    reply = stopped_reply(transaction, error)
    if any(transaction in first.pipelined for first in group):  # Its reply must wait for its turn.
        transaction.steps[0] = step_of(constant(reply), [])
    else:
        transaction.set_outcome(reply)


def stopped_reply(transaction: ScriptTransaction, error: StoppedError) -> ReplyError:
    """Return an error that names what was stopped: a script, a transaction or a command."""
    text = error.text
    if len(transaction.steps) > 1:
        text = text.replace(b"script", b"transaction", 1)
    elif not isinstance(transaction.steps[0].task, Script):
        text = text.replace(b"script", b"command", 1)
    return ReplyError(text)


def error_of_failure(failed: Failed) -> RequestError:
    """Log the unexpected exception that ended a run, and return the error reply for its clients."""
    _log.error("an error in a Lua process of the Redis gateway: %s", failed.text)
    return InternalError("an error in the gateway: see its log", applied="no")
