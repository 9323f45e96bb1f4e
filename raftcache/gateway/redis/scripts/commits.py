"""Runs scripts atomically, by optimistic concurrency control.

A transaction is a script, or an ``EXEC`` with scripts. It runs on a scratch copy. Its writes are
then committed on condition that the keys it has used are unchanged; if not, it runs again.

Transactions with common keys run one after the other, so they conflict only with other gateways and
with plain commands. Those with the same keys share a queue, and several of them share a copy and a
commit (group commit): a hot key is not limited to one script per round trip.
"""

import asyncio
import logging
import math
import random
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from dataclasses import dataclass, field
from itertools import islice
from typing import Final, TypeAlias

from ....client.requests.codec import Fields
from ....errors import InternalError, NoSpace, OutcomeUnknown, OverQuota, RequestError, TooLarge
from ..backend import Backend
from ..commands.databases import Shared
from ..commands.failures import reply_of
from ..commands.plans import Plan, guarded, ok
from ..replies import OK, Reply, ReplyError, Status, encode
from .scratch import BYTES_MAX, Scratch
from .workers import StoppedError

GROUP_MAX: Final = 64
GROUP_SECONDS: Final = 0.02
GROUP_BYTES: Final = 16 * 1024
"""No further transaction joins a commit after so many of them, seconds, or bytes of writes."""
HOLD_AFTER: Final = 3
HOLD_SECONDS: Final = 0.1
"""After so many conflicts, the gateway's other writes wait for one attempt, at most so long."""
CONTENDED_SECONDS: Final = 1.0
CONTENDED_MAX: Final = 1_000
"""For how long, and for how many sets of keys, a conflict is remembered."""

TOO_LATE: Final = (
    "UNAVAILABLE the script was not applied in time, because no majority of the nodes answers, or"
    " it or earlier scripts take too long: try again later"
)

Step: TypeAlias = Callable[[Scratch], Awaitable[Reply]]
"""A script or a command. It may be run several times."""

_CONFLICT: Final = Status(b"CONFLICT")

_log = logging.getLogger("raftcache.gateway")


@dataclass(slots=True, eq=False)
class _Transaction:
    steps: list[Step | StoppedError]
    conditions: list[Fields]
    deadline: float
    outcome: "asyncio.Future[list[Reply] | ReplyError | None]"
    conflicts: int = 0
    is_committing: bool = False

    def settle(self, outcome: list[Reply] | ReplyError | None) -> None:
        if not self.outcome.done():
            self.outcome.set_result(outcome)


@dataclass(slots=True, eq=False)
class _Queue:
    keys: frozenset[bytes]
    is_open: bool
    """Whether further transactions may join it."""
    waiting: deque[_Transaction] = field(default_factory=deque)
    group_max: int = GROUP_MAX
    ended: asyncio.Event = field(default_factory=asyncio.Event)


class Transactions:
    """The transactions with scripts of one gateway."""

    def __init__(self, backend: Backend, shared: Shared) -> None:
        self._backend = backend
        self._shared = shared
        self._last: dict[bytes, _Queue] = {}
        """The newest queue of each key."""
        self._conflict_times: dict[int, float] = {}
        """The last conflict, by the hash of the keys of a queue."""

    async def execute(
        self, steps: list[Step], keys: frozenset[bytes], conditions: list[Fields]
    ) -> list[Reply] | None:
        """Run steps that are expected to use ``keys``; return their replies.

        None: one of the ``conditions`` does not hold.

        Raises:
            ReplyError: The transaction has failed as a whole.
        """
        loop = asyncio.get_running_loop()
        deadline = loop.time() + self._backend.seconds
        transaction = _Transaction([*steps], conditions, deadline, loop.create_future())
        self._queue_for(keys, is_open=not conditions).waiting.append(transaction)
        # The error is chosen at the deadline itself: a commit may end before this task continues.
        timer = loop.call_at(deadline, lambda: transaction.settle(_timeout_of(transaction)))
        try:
            outcome = await transaction.outcome
        finally:
            timer.cancel()
        if isinstance(outcome, ReplyError):
            raise ReplyError(outcome.text)
        return outcome

    def _queue_for(self, keys: frozenset[bytes], *, is_open: bool) -> _Queue:
        earlier = {self._last[key] for key in keys if key in self._last}
        if is_open and len(earlier) == 1:
            [queue] = earlier
            if queue.is_open and queue.keys == keys:
                return queue
        queue = _Queue(keys, is_open)
        self._last.update(dict.fromkeys(keys, queue))
        self._backend.start(self._serve(queue, earlier))
        return queue

    async def _serve(self, queue: _Queue, earlier: set[_Queue]) -> None:
        try:
            while earlier:
                await earlier.pop().ended.wait()
            while queue.waiting:
                if queue.waiting[0].outcome.done():
                    queue.waiting.popleft()
                else:
                    await self._attempt(queue)
        finally:
            queue.ended.set()
            for key in queue.keys:
                if self._last.get(key) is queue:
                    del self._last[key]

    async def _attempt(self, queue: _Queue) -> None:
        """Run the first transactions of a queue once. Those without an outcome stay in it."""
        group = [one for one in islice(queue.waiting, queue.group_max) if not one.outcome.done()]
        scratch, clock = Scratch(self._backend, self._shared), asyncio.get_running_loop().time
        began, is_held = clock(), group[0].conflicts % (HOLD_AFTER + 1) == HOLD_AFTER
        try:
            async with self._backend.holding_writes(HOLD_SECONDS) if is_held else nullcontext():
                await scratch.fetch(queue.keys)
                replies = await _run_group(group, scratch, clock() + GROUP_SECONDS)
                if replies is None:
                    return
                is_done = await self._commit(group, scratch, replies, is_held=is_held)
        except RequestError as error:
            queue.group_max = 1
            _fail(group, error)
            return
        except Exception:  # noqa: BLE001 - the connections must get an answer
            _log.exception("an error in the Redis gateway")
            _fail(group, InternalError("an error in the gateway: see its log"))
            return
        # A shorter attempt is more likely to succeed.
        queue.group_max = min(GROUP_MAX, queue.group_max * 4) if is_done else (len(group) + 1) // 2
        if not is_done:
            if len(self._conflict_times) >= CONTENDED_MAX:
                self._conflict_times.clear()
            self._conflict_times[hash(queue.keys)] = clock()
            if not scratch.used <= queue.keys:
                self._move(group, queue, queue.keys | scratch.used)
            return
        # A pause lets other gateways succeed.
        if self._conflict_times.get(hash(queue.keys), -math.inf) > clock() - CONTENDED_SECONDS:
            await asyncio.sleep(random.uniform(0, min(HOLD_SECONDS, 3 * (clock() - began))))
        elif len(queue.waiting) > len(group):
            await asyncio.sleep(random.uniform(0, min(GROUP_SECONDS, clock() - began)))

    def _move(self, group: list[_Transaction], queue: _Queue, keys: frozenset[bytes]) -> None:
        """Let transactions wait their turn also for the keys that they did not declare."""
        for transaction in group:
            queue.waiting.remove(transaction)
        self._queue_for(keys, is_open=queue.is_open).waiting.extend(group)

    async def _commit(
        self,
        group: list[_Transaction],
        scratch: Scratch,
        replies: list[list[Reply]],
        *,
        is_held: bool,
    ) -> bool:
        """Commit the writes and deliver the replies; False: a key has changed meanwhile."""
        conditions = group[0].conditions  # One with conditions has a queue of its own.
        loop = asyncio.get_running_loop()
        outcome: Reply = OK
        # What was read in one request, after all of the group had arrived, needs no check.
        if scratch.writes or conditions or scratch.requests > 1:
            checked = guarded(scratch.conditions(), Plan(scratch.writes, ok), _CONFLICT)
            plan = guarded(conditions, checked, None)
            for transaction in group:
                transaction.is_committing = bool(scratch.writes)
            if is_held:
                fields = {"do": plan.operations}
                reply = await self._backend.request("group", fields, writes=plan.writes)
                outcome = plan.answer(reply["results"])
            else:
                outcome = plan.answer(await self._backend.execute(plan.operations))
        for transaction, own in zip(group, replies, strict=True):
            transaction.is_committing = False
            if outcome is _CONFLICT:
                transaction.conflicts += 1
                # A timeout during another commit would leave the outcome unknown.
                if transaction.deadline < loop.time() + self._backend.seconds / 10:
                    transaction.settle(_timeout_of(transaction))
            elif outcome is None or isinstance(outcome, ReplyError):
                transaction.settle(outcome)
            else:
                transaction.settle(own)
        return outcome is not _CONFLICT


async def _run_group(
    group: list[_Transaction], scratch: Scratch, until: float
) -> list[list[Reply]] | None:
    """Run transactions, and remove those from the group that do not fit in this commit.

    None: the copy has writes that must not be committed.
    """
    replies: list[list[Reply]] = []
    for transaction in group:
        own = await _run_steps(transaction, scratch)
        if own is None:
            return None
        replies.append(own)
        if scratch.written_bytes > GROUP_BYTES or asyncio.get_running_loop().time() > until:
            break
    del group[len(replies) :]
    return None if any(transaction.outcome.done() for transaction in group) else replies


async def _run_steps(transaction: _Transaction, scratch: Scratch) -> list[Reply] | None:
    """Return the replies of a transaction. None: a step was stopped, and is now left out."""
    replies: list[Reply] = []
    size = 0
    for position, step in enumerate(transaction.steps):
        try:
            async with asyncio.timeout_at(transaction.deadline):
                replies.append(step if isinstance(step, StoppedError) else await step(scratch))
        except TimeoutError:
            transaction.settle(_timeout_of(transaction))
            return None
        except StoppedError as error:
            transaction.steps[position] = error.with_traceback(None)
            return None
        if position + 1 < len(transaction.steps):
            size += len(encode(replies[-1], 2))
            if size > BYTES_MAX:
                raise TooLarge(f"the replies have more than {BYTES_MAX >> 20} MiB", applied="no")
            await asyncio.sleep(0)
    return replies


def _fail(group: list[_Transaction], error: RequestError) -> None:
    """Deliver an error, unless one of several transactions may have caused it."""
    is_of_one = len(group) > 1 and isinstance(error, TooLarge | OverQuota | NoSpace)
    for transaction in group:
        if not is_of_one:
            transaction.settle(reply_of(error, writes=transaction.is_committing))
        transaction.is_committing = False


def _timeout_of(transaction: _Transaction) -> ReplyError:
    if transaction.is_committing:
        return reply_of(OutcomeUnknown("no reply arrived in time"), writes=True)
    if transaction.conflicts:
        return ReplyError(
            "UNAVAILABLE the script was not applied in time, because other clients have changed"
            f" its keys during {transaction.conflicts} attempts: try again later"
        )
    return ReplyError(TOO_LATE)
