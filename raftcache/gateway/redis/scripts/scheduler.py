"""Schedules scripts so that they are atomic, by optimistic concurrency control.

A transaction is a script, a command that runs like a script, or an ``EXEC`` that contains either.
It goes through these steps:

1. It waits until no batch with one of its keys is under way, so it conflicts only with plain
   commands, with other gateways, and on keys that it does not declare.
2. The waiting transactions form a batch. As many of them as fit in one commit form a group. Their
   keys are fetched, and a Lua process runs them in order on one scratch copy.
3. One request to the cluster applies all their writes, on condition that what they have read is
   unchanged (group commit). Only then do they get their replies.
4. If something has changed, that is a conflict: nothing is applied, and the group runs again while
   a write barrier delays other writes (``barrier``). A group that only reads gets no barrier.

A transaction leaves the scheduler if it turns out long or large, if it conflicts again, or if its
database is locked (``attempts``).

Commands that are pipelined behind a script join its group as long as they fit. The remaining
commands get no outcome here, and their connection submits them again. So they keep their order.

No transaction fails because it shares a commit. If a group exceeds a limit or is refused, it is
retried as a smaller group. Only a transaction that is first or alone gets such an error.
"""

import asyncio
import enum
import logging
from collections import deque
from collections.abc import Callable, Iterable
from functools import partial
from itertools import chain
from time import monotonic
from typing import Any, Final

from raftcache.client.raw import Operation
from raftcache.errors import InternalError, RequestError, TooLarge
from raftcache.gateway.redis.backend.backend import Backend
from raftcache.gateway.redis.backend.batches import PARTIAL_REFUSALS
from raftcache.gateway.redis.backend.command_queue import (
    BUSY_CONNECTIONS,
    RENEW_SHARE,
    BatchingDelay,
)
from raftcache.gateway.redis.backend.database_locks import MustWaitError
from raftcache.gateway.redis.backend.drain import withheld
from raftcache.gateway.redis.backend.quorum import Quorum
from raftcache.gateway.redis.commands.effects import databases_of
from raftcache.gateway.redis.limits import SCRIPTS_PER_COMMIT_MAX
from raftcache.gateway.redis.resp.replies import Reply, ReplyError

from .barrier import WriteBarrier
from .commit import CONFLICT, commit_group
from .group_runs import GroupRun
from .messages import (
    FETCH_KEYS,
    Escalated,
    Finished,
    Mode,
    Run,
    reads_of,
)
from .prediction import Predictor
from .steps import Responder, Step
from .transactions import (
    Blocked,
    ScriptBatch,
    ScriptOutcome,
    ScriptTransaction,
    admit_pop,
    has_outcome,
)

BATCH_SECONDS: Final = 0.05
"""The longest time that a batch collects transactions while the previous batch runs."""
BATCHING_DELAY_SECONDS: Final = 0.004
"""The longest time that a busy gateway waits for more transactions after a batch has ended."""
BARRIER_RUN_SECONDS: Final = 0.3
"""A slower script gets no write barrier, which would delay whole batches of other writes."""

_log = logging.getLogger("raftcache.gateway")


class _Attempt(enum.Enum):
    """How one run of a group has ended."""

    COMMITTED = enum.auto()
    CONFLICT = enum.auto()
    ABANDONED = enum.auto()
    """The group was reduced to the transactions that may run together next time."""


class Scheduler:
    """The optimistic runs of one gateway."""

    def __init__(self, backend: Backend, new_responder: Callable[[], Responder]) -> None:
        self._backend = backend
        self._new_responder = new_responder
        self.pending_outcomes: set[asyncio.Future[ScriptOutcome]] = set()
        """The outcomes of the transactions that wait or run."""
        self._waiting: deque[ScriptTransaction] = deque()
        self._running: set[ScriptBatch] = set()
        self._newest: ScriptBatch | None = None
        """The running batch that the next batch waits for."""
        self._is_start_due = False
        self._batching_delay = BatchingDelay()
        self._predictor = Predictor()
        self._renewed_at = 0.0

    async def run(self, transaction: ScriptTransaction) -> None:
        """Wait until a transaction has an outcome, is escalated, or is blocked by other writes."""
        transaction.start_timer()
        self._waiting.append(transaction)
        if self._batching_delay.awaited:
            self._batching_delay.count_arrival()
        self._start_soon()
        self.pending_outcomes.add(transaction.outcome)
        try:
            await transaction.outcome
        finally:
            transaction.stop_timer()
            self.pending_outcomes.remove(transaction.outcome)
        if isinstance(transaction.detour, Escalated):
            self._restart_timers(self._running)

    def _restart_timers(self, batches: Iterable[ScriptBatch]) -> None:
        """Do not count the time that transactions have waited behind other transactions."""
        self._renewed_at = monotonic()
        for other in chain(self._waiting, *(batch.waiting for batch in batches)):
            if not (has_outcome(other) or other.is_committing or other.caller.has_given_up):
                other.start_timer()

    def _keep_backlog_moving(self, batch: ScriptBatch, *, has_backlog: bool) -> None:
        """Give transactions their time again if a commit had no room for them."""
        is_due = monotonic() >= self._renewed_at + (1 - RENEW_SHARE) * self._backend.seconds
        if is_due and (has_backlog or not all(map(has_outcome, batch.waiting))):
            self._restart_timers([batch])

    def _start_soon(self) -> None:
        if self._waiting and self._newest is None and not self._is_start_due:
            self._is_start_due = True
            asyncio.get_running_loop().call_soon(self._start_batch)

    def _start_batch(self) -> None:
        self._is_start_due = False
        batch = ScriptBatch()
        self._fill(batch)
        if batch.waiting:
            self._running.add(batch)
            self._newest = batch
            self._backend.start(self._serve(batch))

    def _fill(self, batch: ScriptBatch) -> None:
        """Move waiting transactions into a batch.

        A transaction keeps waiting if it shares a key with another running batch, or with an
        earlier transaction that is still waiting.
        """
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

    def _stop_waiting_for(self, batch: ScriptBatch) -> None:
        if self._newest is batch:
            self._newest = None
        self._start_soon()

    def _shorten(self, batch: ScriptBatch, group: list[ScriptTransaction]) -> None:
        """Requeue the transactions that were removed from a slow group, for other batches."""
        while batch.waiting and batch.waiting[-1] not in group:
            self._waiting.appendleft(batch.waiting.pop())
        members = (member for first in batch.waiting for member in (first, *first.pipelined))
        batch.keys = {key for member in members for key in member.keys}
        self._stop_waiting_for(batch)

    async def _serve(self, batch: ScriptBatch) -> None:
        timer = asyncio.get_running_loop().call_later(BATCH_SECONDS, self._stop_waiting_for, batch)
        began, count = monotonic(), len(batch.waiting)
        try:
            while group := batch.next_group():
                has_backlog = bool(self._waiting)
                attempt = await self._attempt(batch, group)
                if attempt is _Attempt.COMMITTED:
                    batch.group_max = None
                    self._keep_backlog_moving(batch, has_backlog=has_backlog)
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

    async def _attempt(self, batch: ScriptBatch, group: list[ScriptTransaction]) -> _Attempt:
        """Fetch, run and commit once. Transactions that do not take part leave the group."""
        barrier = WriteBarrier(self._backend)
        responder = self._new_responder()
        try:
            await self._acquire_if_contended(batch, group, barrier)
            for member in group:
                member.begin()
            declared = {key: None for member in group for key in member.keys}
            undeclared = batch.checked or self._predictor.recurring(group[0].keys)
            began = monotonic()
            finished = await self._run(
                batch, group, responder, list(declared | dict.fromkeys(undeclared))
            )
            if (
                finished is None
                or _drop_abandoned(group, self._backend.quorum)
                or self._withhold_jobs(group, finished)
            ):
                return _Attempt.ABANDONED
            checked = [check["key"] for check in finished.changes.conditions]
            self._predictor.note_undeclared(group[0].keys, set(checked).difference(declared))
            seconds = monotonic() - began
            if barrier.number is not None:
                self._predictor.barrier_seconds = seconds
            responder.keep_cursors(finished)
            try:
                outcome = await commit_group(
                    self._backend, group, finished, responder.read_count, barrier
                )
            except MustWaitError:
                batch.conflict = None
                _remove_blocked(group, finished.changes.writes)
                return _Attempt.ABANDONED
            self._predictor.note_writers(
                step for member in group if member.has_written for step in member.steps
            )
            batch.conflict, batch.checked = None, []
            if outcome is not CONFLICT:
                responder.count_calls(finished)
                _deliver(group, finished.replies, outcome)
                return _Attempt.COMMITTED
            batch.checked = checked
            starts = [check["key"] for check in finished.changes.ranges]
            batch.conflict = batch.checked + starts, seconds * group[0].conflicts + seconds
            self._predictor.note_conflict(declared)
            return self._count_conflict(batch, group, seconds)
        except RequestError as error:
            _fail(group, error)
        except Exception:  # noqa: BLE001 - the connections must get an answer
            _log.exception("an error in the Redis gateway")
            _fail(group, InternalError("an error in the gateway: see its log"))
        finally:
            barrier.release()
        return _Attempt.ABANDONED

    def _withhold_jobs(self, group: list[ScriptTransaction], finished: Finished) -> bool:
        """Return whether the drain forbids a commit. The first script then runs again, alone."""
        if not finished.calls.has_popped or admit_pop(self._backend, group):
            return False
        if len(group) == 1:
            group[0].set_outcome(withheld())
        del group[1:]
        return True

    async def _acquire_if_contended(
        self, batch: ScriptBatch, group: list[ScriptTransaction], barrier: WriteBarrier
    ) -> None:
        if not self._may_use_barrier(group):
            return
        declared = (key for member in group for key in member.keys)
        if batch.conflict:
            await barrier.acquire(*batch.conflict)
        elif keys := self._predictor.take_contended(declared):
            await barrier.acquire(keys, self._predictor.barrier_seconds)
            # Gateways take turns, so newly arrived transactions would wait a whole round.
            self._fill(batch)
            group[:] = batch.next_group() or group

    def _may_use_barrier(self, group: list[ScriptTransaction]) -> bool:
        """Return whether a group may delay other writes.

        A group that only reads uses a read-only large transaction instead, if the nodes allow that.
        """
        steps = (step for member in group for step in member.steps)
        return group[0].rights.role_writes and (
            group[0].refusal is not None or any(map(self._predictor.expects_write, steps))
        )

    async def _run(
        self,
        batch: ScriptBatch,
        group: list[ScriptTransaction],
        responder: Responder,
        expected: list[bytes],
    ) -> Finished | None:
        """Run a group, and remove the transactions that did not run.

        Return None if nothing may be committed.
        """
        details = self._predictor.details()
        reads = reads_of(expected[:FETCH_KEYS], details)
        results = await responder.read(reads) if reads else []
        rights = group[0].rights
        run = Run([], {}, expected, reads, results, self._backend.value_bytes, rights.role_writes)
        run.details = details
        run.mode = Mode.OPTIMISTIC if group[0].refusal is None else Mode.ONE_REQUEST
        finished = await GroupRun(group, responder, partial(self._shorten, batch, group)).run(run)
        if finished is not None:
            self._predictor.note_details(finished.used)
        return finished

    def _count_conflict(
        self, batch: ScriptBatch, group: list[ScriptTransaction], seconds: float
    ) -> _Attempt:
        """Escalate the transactions that are unlikely to succeed in another optimistic run."""
        first = group[0]
        is_hopeless = len(group) == 1 and (
            first.conflicts or seconds > BARRIER_RUN_SECONDS or not first.rights.may_write
        )
        for transaction in group:
            transaction.is_committing = False
            transaction.conflicts += 1
            # A timeout during another commit would leave the outcome unknown.
            is_late = transaction.expires_at < monotonic() + self._backend.seconds / 10 + seconds
            if (is_hopeless or is_late) and transaction.refusal is None:
                transaction.leave_scheduler(Escalated([], transaction.has_written))
            elif is_late:
                transaction.time_out()
        if all(map(has_outcome, group)):
            batch.conflict, batch.checked = None, []
        return _Attempt.CONFLICT


def _drop_abandoned(group: list[ScriptTransaction], quorum: Quorum) -> bool:
    """Fail the transactions whose clients disconnected while waiting for a lock or a quorum.

    Return whether any transaction of the group now has an outcome.
    """
    for transaction in group:
        try:
            if transaction.has_waited or quorum.has_recovered_since(transaction.context.started_at):
                transaction.check_client()
        except ReplyError as error:
            transaction.set_outcome(error.detached())
    return any(map(has_outcome, group))


def _remove_blocked(group: list[ScriptTransaction], writes: list[Operation]) -> None:
    """Handle a commit that must wait for a database lock, so that other scripts can continue.

    The transactions that wrote leave the scheduler, and wait outside it. If several transactions
    share a commit that writes to several databases, the group is halved instead.
    """
    for transaction in group:
        transaction.is_committing = False
    if len(group) > 1 and len(databases_of(writes)) > 1:  # Perhaps only one database is locked.
        del group[len(group) // 2 :]
        return
    pipelined = {command for first in group for command in first.pipelined}
    for transaction in group:
        transaction.pipelined = []
        if transaction.has_written and transaction not in pipelined:
            transaction.leave_scheduler(Blocked(writes))


def _deliver(group: list[ScriptTransaction], reports: list[list[Any]], outcome: Reply) -> None:
    """Give each transaction its part of the outcome of a commit."""
    for transaction, own in zip(group, reports, strict=True):
        if outcome is None or isinstance(outcome, ReplyError):
            transaction.set_outcome(outcome)
        else:
            transaction.set_outcome(list(map(Step.reply_to, transaction.steps, own)))


def _fail(group: list[ScriptTransaction], error: RequestError) -> None:
    """Deliver an error to a group.

    If nothing was written and a single transaction may be at fault, retry the first transaction
    alone instead.
    """
    first = group[0]
    if len(group) == 1 and isinstance(error, TooLarge) and error.applied == "no":
        if first.refusal is None:
            first.leave_scheduler(Escalated([], first.has_written))
        else:
            error = TooLarge(f"{error}; {first.refusal}", applied="no")
    is_uncertain = group[0].is_committing and error.applied != "no"
    has_single_cause = len(group) > 1 and isinstance(error, (*PARTIAL_REFUSALS, InternalError))
    for transaction in group:
        if is_uncertain or not has_single_cause:
            transaction.fail(error)
        transaction.is_committing = False
    del group[1:]
