"""Schedules scripts so that they are atomic, by optimistic concurrency control.

A transaction is a script, a command that runs like one, or an ``EXEC`` with these. Its way:

1. It waits until no batch with one of its keys is under way, so it conflicts only with plain
   commands, with other gateways, and on keys that it does not declare.
2. The transactions that wait form a batch, and as many of it as fit in a commit form a group. Their
   keys are fetched, and a Lua process runs them in order on one scratch copy.
3. One request to the cluster applies all their writes, on condition that what they have read is
   unchanged (group commit). Only then do they get their replies.
4. If something has changed, that is a conflict: nothing is applied, and the group runs again while
   a write barrier delays other writes (``barrier``). This ends at the deadline of each transaction.

Commands that are pipelined behind a script join its group as long as they fit. The remaining
commands get no outcome here, and their connection submits them again. So they keep their order.

No transaction fails because it shares a commit. If a group exceeds a limit or is refused, a smaller
one runs again, and only a transaction that is first or alone gets such an error.
"""

import asyncio
import contextlib
import enum
import logging
from collections import deque
from collections.abc import Callable
from functools import partial
from itertools import takewhile
from time import monotonic
from typing import Any, Final

from ....client.raw import Fields
from ....errors import InternalError, RequestError
from ..cluster.backend import Backend
from ..cluster.batches import PARTIAL_REFUSALS
from ..cluster.command_queue import BUSY_CONNECTIONS, BatchingDelay
from ..cluster.deadline import Deadline
from ..cluster.shared_cursors import SharedCursors
from ..commands.databases import DatabaseContext
from ..commands.error_replies import is_unavailable
from ..limits import SCRIPTS_PER_COMMIT_MAX
from ..resp.replies import Reply, ReplyError, unavailable
from .barrier import WriteBarrier
from .commit import CONFLICT, commit_group
from .group_runs import GroupRun
from .messages import (
    FETCH_KEYS,
    Finished,
    Run,
    reads_of,
)
from .prediction import Predictor
from .steps import Responder, Step
from .transactions import TOO_LATE, Batch, Rights, ScriptOutcome, Transaction, has_outcome

BATCH_SECONDS: Final = 0.05
"""The longest time that a batch waits for the end of the previous batch. It grows meanwhile."""
BATCHING_DELAY_SECONDS: Final = 0.004
"""After that, a busy gateway waits this long at most for more transactions."""


_log = logging.getLogger("raftcache.gateway")


class _Attempt(enum.Enum):
    """How one run of a group has ended."""

    COMMITTED = enum.auto()
    CONFLICT = enum.auto()
    ABANDONED = enum.auto()
    """The group was reduced to the transactions that may run together next time."""


class Scheduler:
    """The transactions with scripts of one gateway.

    With ``may_split``, a transaction that only deletes may be committed in chunks.
    """

    def __init__(
        self,
        backend: Backend,
        context: DatabaseContext,
        cursors: SharedCursors,
        *,
        may_split: bool = False,
    ) -> None:
        self._backend = backend
        self._context = context
        self._cursors = cursors
        self.pending_outcomes: set[asyncio.Future[ScriptOutcome]] = set()
        """The outcomes of the transactions that wait or run."""
        self._may_split = may_split
        self._waiting: deque[Transaction] = deque()
        self._running: set[Batch] = set()
        self._newest: Batch | None = None
        """The batch for whose end the next one waits."""
        self._is_start_due = False
        self._batching_delay = BatchingDelay()
        self._predictor = Predictor()

    async def execute(
        self, steps: list[Step], conditions: list[Fields], rights: Rights, deadline: Deadline
    ) -> list[Reply] | None:
        """Run steps, and return their replies. None: one of the ``conditions`` does not hold.

        Raises:
            ReplyError: The transaction has failed as a whole.
        """
        keys = frozenset(key for step in steps for key in step.keys)
        [outcome] = await self._outcomes(
            deadline, lambda: [Transaction([*steps], keys, rights, deadline, conditions)]
        )
        if isinstance(outcome, ReplyError):
            raise outcome.detached()
        return outcome

    async def execute_some(
        self, steps: list[Step], rights: Rights, deadline: Deadline
    ) -> list[Reply]:
        """Run the first step, and the later steps that fit in its commit; return their replies."""
        outcomes = await self._outcomes(
            deadline,
            lambda: [Transaction([step], frozenset(step.keys), rights, deadline) for step in steps],
        )
        return [outcome[0] if isinstance(outcome, list) else outcome for outcome in outcomes]

    async def _outcomes(
        self, deadline: Deadline, make: Callable[[], list[Transaction]]
    ) -> list[ScriptOutcome]:
        """Return the outcomes of a transaction and of the first commands pipelined behind it.

        After an outage, the transactions are made and run again if the deadline allows that.
        """
        quorum = self._backend.quorum
        outcomes: list[ScriptOutcome] = [unavailable(TOO_LATE)]

        async def attempt() -> None:
            if quorum.defers(deadline):
                raise unavailable(TOO_LATE)
            began = monotonic()
            first, *others = transactions = make()
            first.pipelined = others
            await self._outcome_of(first)
            outcomes[:] = [done.outcome.result() for done in takewhile(has_outcome, transactions)]
            was_slow = first.has_timed_out and not quorum.has_failed_since(began)
            if was_slow and deadline.callers:  # An outage may have begun just before the timeout.
                await asyncio.wait([quorum.check()])
                was_slow = quorum.is_reached
            if all(map(_is_unavailable, outcomes)) and not was_slow:
                raise unavailable(TOO_LATE)

        with contextlib.suppress(ReplyError):  # The outcomes of the last attempt are more precise.
            await quorum.retry(attempt, deadline, writes=True)
        return outcomes

    async def _outcome_of(self, transaction: Transaction) -> ScriptOutcome:
        transaction.start_timer()
        self._waiting.append(transaction)
        if self._batching_delay.awaited:
            self._batching_delay.count_arrival()
        self._start_soon()
        self.pending_outcomes.add(transaction.outcome)
        try:
            return await transaction.outcome
        finally:
            transaction.stop_timer()
            self.pending_outcomes.remove(transaction.outcome)

    def _start_soon(self) -> None:
        if self._waiting and self._newest is None and not self._is_start_due:
            self._is_start_due = True
            asyncio.get_running_loop().call_soon(self._start_batch)

    def _start_batch(self) -> None:
        self._is_start_due = False
        batch = Batch()
        self._fill(batch)
        if batch.waiting:
            self._running.add(batch)
            self._newest = batch
            self._backend.start(self._serve(batch))

    def _fill(self, batch: Batch) -> None:
        """Add the first transactions whose keys no other batch and no earlier transaction has."""
        taken = set[bytes]().union(*(other.keys for other in self._running - {batch}))
        left = []
        size = sum(first.size for first in batch.waiting)
        while self._waiting and size < SCRIPTS_PER_COMMIT_MAX:
            first = self._waiting.popleft()
            if has_outcome(first):
                continue
            keys = first.keys.union(*(command.keys for command in first.pipelined))
            is_apart = size and (first.conditions or not first.is_like(batch.waiting[0]))
            if is_apart or not taken.isdisjoint(keys):
                left.append(first)
                taken |= keys
            else:
                batch.waiting.append(first)
                batch.keys |= keys
                size += first.size
        self._waiting.extendleft(reversed(left))

    def _start_batching_delay(self, count: int, seconds: float) -> None:
        """Let the next batch wait briefly for the connections that were just answered."""
        count = min(count, SCRIPTS_PER_COMMIT_MAX - len(self._waiting))
        if count > 0 and not self._is_start_due:
            self._is_start_due = True
            self._batching_delay.begin(count, seconds, self._start_batch)

    def _stop_waiting_for(self, batch: Batch) -> None:
        if self._newest is batch:
            self._newest = None
        self._start_soon()

    def _shorten(self, batch: Batch, group: list[Transaction]) -> None:
        """Let the transactions that have left a slow group go on in other batches."""
        while batch.waiting and batch.waiting[-1] not in group:
            self._waiting.appendleft(batch.waiting.pop())
        members = (member for first in batch.waiting for member in (first, *first.pipelined))
        batch.keys = {key for member in members for key in member.keys}
        self._stop_waiting_for(batch)

    async def _serve(self, batch: Batch) -> None:
        timer = asyncio.get_running_loop().call_later(BATCH_SECONDS, self._stop_waiting_for, batch)
        began, count = monotonic(), len(batch.waiting)
        try:
            while group := batch.next_group():
                attempt = await self._attempt(batch, group)
                if attempt is _Attempt.COMMITTED:
                    batch.group_max = SCRIPTS_PER_COMMIT_MAX
                elif attempt is _Attempt.ABANDONED:
                    batch.group_max = len(group)
                elif group[0].conflicts > 1:  # A smaller group is more likely to succeed.
                    batch.group_max = (len(group) + 1) // 2
        finally:
            timer.cancel()
            self._running.remove(batch)
            if self._newest is batch and count + len(self._waiting) >= BUSY_CONNECTIONS:
                self._start_batching_delay(
                    count, min(BATCHING_DELAY_SECONDS, (monotonic() - began) / 2)
                )
            self._stop_waiting_for(batch)

    async def _attempt(self, batch: Batch, group: list[Transaction]) -> _Attempt:
        """Fetch, run and commit once. Transactions that do not take part leave the group."""
        barrier = WriteBarrier(self._backend)
        pins_snapshots = batch.conflict is not None and not group[0].rights.may_write
        responder = Responder(
            self._backend, self._context, self._cursors, pins_snapshots=pins_snapshots
        )
        try:
            await self._acquire_if_contended(batch, group, barrier)
            for member in group:
                member.begin()
            declared = {key: None for member in group for key in member.keys}
            undeclared = batch.checked or self._predictor.recurring(group[0].keys)
            began = monotonic()
            finished = await self._run(
                batch, group, responder, [*(declared | dict.fromkeys(undeclared))]
            )
            if finished is None:
                return _Attempt.ABANDONED
            checked = [check["key"] for check in finished.changes.conditions]
            self._predictor.note_undeclared(group[0].keys, {*checked}.difference(declared))
            seconds = monotonic() - began
            if barrier.number is not None:
                self._predictor.barrier_seconds = seconds
            self._context.cursors.keep(finished.cursors)
            outcome = await commit_group(
                self._backend, group, finished, responder.read_count, barrier
            )
            batch.conflict, batch.checked = None, []
            if outcome is not CONFLICT:
                _deliver(group, finished.replies, outcome)
                return _Attempt.COMMITTED
            batch.checked = checked
            starts = [check["key"] for check in finished.changes.ranges]
            batch.conflict = batch.checked + starts, seconds * group[0].conflicts + seconds
            self._predictor.note_conflict(declared)
            return self._count_conflict(group)
        except RequestError as error:
            _fail(group, error)
        except Exception:  # noqa: BLE001 - the connections must get an answer
            _log.exception("an error in the Redis gateway")
            _fail(group, InternalError("an error in the gateway: see its log"))
        finally:
            barrier.release()
            responder.end()
        return _Attempt.ABANDONED

    async def _acquire_if_contended(
        self, batch: Batch, group: list[Transaction], barrier: WriteBarrier
    ) -> None:
        rights = group[0].rights
        if not rights.role_writes:
            return
        declared = (key for member in group for key in member.keys)
        if batch.conflict:
            await barrier.acquire(*batch.conflict)
        elif rights.may_write and (keys := self._predictor.take_contended(declared)):
            await barrier.acquire(keys, self._predictor.barrier_seconds)
            # Gateways take turns, so newly arrived transactions would wait a whole round.
            self._fill(batch)
            group[:] = batch.next_group() or group

    async def _run(
        self, batch: Batch, group: list[Transaction], responder: Responder, expected: list[bytes]
    ) -> Finished | None:
        """Run a group, and reduce it to the transactions that ran. None: do not commit."""
        details = self._predictor.details()
        reads = reads_of(expected[:FETCH_KEYS], details)
        results = await responder.read(reads) if reads else []
        rights = group[0].rights
        settings = self._backend.value_bytes, rights.role_writes, self._may_split
        run = Run([], {}, expected, reads, results, *settings, details)
        finished = await GroupRun(group, responder, partial(self._shorten, batch, group)).run(run)
        if finished is not None:
            self._predictor.note_details(finished.used)
        return finished

    def _count_conflict(self, group: list[Transaction]) -> _Attempt:
        for transaction in group:
            transaction.is_committing = False
            transaction.conflicts += 1
            # A timeout during another commit would leave the outcome unknown.
            if transaction.expires_at < monotonic() + self._backend.seconds / 10:
                transaction.time_out()
        return _Attempt.CONFLICT


def _deliver(group: list[Transaction], reports: list[list[Any]], outcome: Reply) -> None:
    """Give each transaction its part of the outcome of a commit."""
    for transaction, own in zip(group, reports, strict=True):
        if outcome is None or isinstance(outcome, ReplyError):
            transaction.set_outcome(outcome)
        else:
            transaction.set_outcome([*map(Step.reply_to, transaction.steps, own)])


def _fail(group: list[Transaction], error: RequestError) -> None:
    """Deliver an error, unless one of several transactions may have caused it before a write."""
    is_uncertain = group[0].is_committing and error.applied != "no"
    has_single_cause = len(group) > 1 and isinstance(error, (*PARTIAL_REFUSALS, InternalError))
    for transaction in group:
        if is_uncertain or not has_single_cause:
            transaction.fail(error)
        transaction.is_committing = False
    del group[1:]


def _is_unavailable(outcome: ScriptOutcome) -> bool:
    return isinstance(outcome, ReplyError) and is_unavailable(outcome, writes=True)
