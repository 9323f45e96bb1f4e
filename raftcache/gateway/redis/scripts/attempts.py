"""Takes a transaction with scripts through its attempts, until it has an outcome.

The first attempt is optimistic (``scheduler``). It may find that the transaction needs a large
transaction (``large_runs``), or has to wait for a database lock. Both happen here, outside the
scheduler, so that they delay no other script and have no timeout.
"""

import asyncio
from collections.abc import Callable
from functools import partial
from itertools import takewhile
from time import monotonic
from typing import Final, TypeAlias

from raftcache.errors import RequestError
from raftcache.gateway.redis.backend.backend import Backend
from raftcache.gateway.redis.backend.context import CommandContext
from raftcache.gateway.redis.backend.shared_cursors import SharedCursors
from raftcache.gateway.redis.chunking.atomic import NO_TRANSACTIONS
from raftcache.gateway.redis.commands.databases import DatabaseContext
from raftcache.gateway.redis.commands.effects import databases_of
from raftcache.gateway.redis.commands.error_replies import is_unavailable, reply_of
from raftcache.gateway.redis.monitoring.command_stats import CommandStats
from raftcache.gateway.redis.resp.replies import ReplyError, unavailable

from . import pipelined_locks
from .large_runs import LargeRun
from .messages import SMALL_CALLS, Escalated, Script
from .sandbox.replies import as_in_lua
from .scheduler import Scheduler
from .steps import Responder
from .transactions import TOO_LATE, Blocked, ScriptOutcome, ScriptTransaction, has_outcome

WAITS_MAX: Final = 3
"""A script that has waited for this many locks, and for longer than the timeout of a command, asks
for the lock itself. Successive large transactions could otherwise keep it waiting for ever."""

NewTransactions: TypeAlias = Callable[[], list[ScriptTransaction]]
"""Creates a fresh transaction, and the commands pipelined behind it, for each attempt."""


class Attempts:
    """Runs the transactions with scripts of one gateway."""

    def __init__(
        self,
        backend: Backend,
        databases: DatabaseContext,
        cursors: SharedCursors,
        stats: CommandStats,
    ) -> None:
        self._backend = backend
        self._new_responder = partial(Responder, backend, databases, cursors, stats)
        self.scheduler = Scheduler(backend, self._new_responder)

    async def outcomes(self, context: CommandContext, make: NewTransactions) -> list[ScriptOutcome]:
        """Run a transaction and the pipelined commands that can join it; return their outcomes.

        After an outage, ``make`` builds the transactions again, if the wait policy allows a retry.
        """
        quorum = self._backend.quorum
        outcomes: list[ScriptOutcome] = []
        transactions: list[ScriptTransaction] = []

        async def attempt() -> None:
            if quorum.defers(context):
                raise unavailable(TOO_LATE)
            began = monotonic()
            transactions[:], outcomes[:] = await self._until_decided(make)
            first = transactions[0]
            if context.callers:
                self._note_reply(first, outcomes[0])
                self._note_due_jobs(transactions, outcomes)
            was_slow = first.has_timed_out and not quorum.has_failed_since(began)
            if was_slow and context.callers:  # An outage may have begun just before the timeout.
                await asyncio.wait([quorum.check()])
                was_slow = quorum.is_reached
            if all(map(_is_unavailable, outcomes)) and not was_slow:
                raise unavailable(TOO_LATE)

        try:
            await quorum.retry(attempt, context, writes=True)
        except ReplyError:  # The outcomes of the last attempt are more precise.
            outcomes = outcomes or [unavailable(TOO_LATE)]
        await pipelined_locks.repeat_expired(self._backend, transactions, outcomes, context)
        return outcomes

    def _note_reply(self, transaction: ScriptTransaction, outcome: ScriptOutcome) -> None:
        task = transaction.steps[0].task
        if isinstance(outcome, list) and isinstance(task, Script) and task.keys:
            self._backend.job_writes.note_script_reply(transaction.caller, task.keys[0], outcome[0])

    def _note_due_jobs(
        self, transactions: list[ScriptTransaction], outcomes: list[ScriptOutcome]
    ) -> None:
        for transaction, outcome in zip(transactions, outcomes, strict=False):
            if self._backend.due_jobs.removals and transaction.job_scheduler:
                reply = as_in_lua(outcome[0], 2) if isinstance(outcome, list) else None
                self._backend.due_jobs.end_removal(transaction.caller, reply)

    async def _until_decided(
        self, make: NewTransactions
    ) -> tuple[list[ScriptTransaction], list[ScriptOutcome]]:
        """Return the transactions of the last attempt, and the outcomes that it has given."""
        began, waits = monotonic(), 0
        refusal = None
        while True:
            first, *others = transactions = make()
            first.pipelined, first.refusal, first.has_waited = others, refusal, waits > 0
            if len(first.steps) > SMALL_CALLS and refusal is None:
                first.leave_scheduler(Escalated([], writes=False))
            else:
                await self.scheduler.run(first)
            if (detour := first.detour) is None:
                done = takewhile(has_outcome, transactions)
                return transactions, [transaction.outcome.result() for transaction in done]
            is_starving = (
                waits >= WAITS_MAX and monotonic() - began > first.context.deadline.seconds
            )
            if isinstance(detour, Blocked) and is_starving and refusal is None:
                detour = Escalated(list(databases_of(detour.writes)), writes=True)
            try:
                if isinstance(detour, Escalated):
                    large = LargeRun(self._backend, self._new_responder, first)
                    return transactions, [await large.run(detour)]
                waits += 1
                await self._backend.wait_until_writable(detour.writes, first.context)
            except ReplyError as error:
                return transactions, [error.detached()]
            except RequestError as error:
                if not isinstance(error, NO_TRANSACTIONS) or error.applied != "no":
                    return transactions, [reply_of(error, writes=first.rights.may_write)]
                refusal = error


def _is_unavailable(outcome: ScriptOutcome) -> bool:
    return isinstance(outcome, ReplyError) and is_unavailable(outcome, writes=True)
