"""Remembers the due jobs that schedulers have removed, until they have pushed them.

In between, these jobs exist only in the scheduler's memory, and it drops each job whose push fails.
So a planned stop waits for these pushes. No other write counts as progress, and schedulers get no
further jobs meanwhile, so the wait has an end.
"""

import math
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from time import monotonic
from typing import Final, TypeAlias

from raftcache.client.raw import Operation
from raftcache.gateway.redis.commands.effects import flattened
from raftcache.gateway.redis.jobs.callers import Caller
from raftcache.gateway.settings import SchedulerWait
from raftcache.job_systems.schedulers import JobScheduler
from raftcache.store.collections import actions

from .batches import PARTIAL_REFUSALS, Outcome
from .context import CommandContext
from .quorum import Quorum

SILENT_SECONDS: Final = 10.0
"""A stop does not wait for a scheduler that has pushed no due job for this long."""
RECONNECT_SECONDS: Final = 1.0
"""The same for a scheduler whose connection is closed. It may continue on another connection."""
HOLD_SECONDS: Final = 5.0
"""How long schedulers get no due jobs after a stop was announced. It may never come."""
JOBS_MAX: Final = 200_000
"""Beyond this number, the earliest removals are forgotten. A job takes about 100 bytes."""

_ADDITIONS: Final = (actions.Push, actions.PutScores)
_Deliver: TypeAlias = Callable[[Outcome], None]


@dataclass(slots=True)
class _Removal:
    """The due jobs that one run of a scheduler's script has removed."""

    scheduler: JobScheduler
    caller: Caller
    """The scheduler's latest connection. It takes one from a pool for each push."""
    ids: Counter[int] = field(default_factory=Counter)
    """The jobs that are not pushed yet. Empty until the script has its reply."""
    is_in_flight: bool = True
    """Whether the scheduler waits for the reply to its script or to a push."""
    answered_at: float = -math.inf

    @property
    def is_awaited(self) -> bool:
        silence = monotonic() - self.answered_at
        if self.caller.departure.done():
            return bool(self.ids) and silence < RECONNECT_SECONDS
        return self.is_in_flight or (bool(self.ids) and silence < SILENT_SECONDS)


class DueJobs:
    """The due jobs that schedulers have removed at one gateway."""

    def __init__(self, quorum: Quorum) -> None:
        self._quorum = quorum
        self.removals: dict[Caller, _Removal] = {}
        """By the connection of the script. A scheduler removes more only after its last push."""
        self._held_until = -math.inf

    @property
    def is_holding(self) -> bool:
        """Whether schedulers must get no further due jobs."""
        return monotonic() < self._held_until

    def hold(self) -> SchedulerWait | None:
        """Give schedulers no due jobs for a while. Return what a stop must wait for, if any."""
        self._held_until = monotonic() + HOLD_SECONDS
        if not (awaited := [removal for removal in self.removals.values() if removal.is_awaited]):
            return None
        in_flight = [removal for removal in awaited if removal.is_in_flight]
        obstacle = ""
        if in_flight and self._quorum.is_recovering and not self._quorum.is_reached:
            obstacle = "a majority of the nodes"
        elif any(removal.ids and removal.caller.worker.refused_since for removal in in_flight):
            obstacle = "memory or disk space"
        return SchedulerWait(sum(removal.ids.total() for removal in awaited), obstacle)

    def begin_removal(self, caller: Caller, scheduler: JobScheduler) -> None:
        """Record that a scheduler's script has found due jobs, and is about to commit."""
        self.removals.pop(caller, None)
        room = JOBS_MAX
        for earlier, removal in reversed(list(self.removals.items())):
            room -= len(removal.ids)
            if room < 0 or (removal.caller.departure.done() and not removal.is_awaited):
                del self.removals[earlier]
        self.removals[caller] = _Removal(scheduler, caller)

    def end_removal(self, caller: Caller, reply: object) -> None:
        """Remember the jobs in the decoded reply of a script, if it has removed them."""
        if (removal := self.removals.get(caller)) is None or removal.ids:
            return
        for job in reply if isinstance(reply, list) else [reply]:
            if isinstance(job, bytes) and (job_id := removal.scheduler.id_of(job)) is not None:
                removal.ids[job_id] += 1
        removal.is_in_flight, removal.answered_at = False, monotonic()
        self._forget_finished()

    def observe(
        self, context: CommandContext, writes: list[Operation], deliver: _Deliver
    ) -> _Deliver:
        """Return a replacement for ``deliver`` that counts the due jobs which the writes push."""
        for removal in self.removals.values():
            if pushed := _due_ids_in(writes, context.callers[0], removal):
                break
        else:
            return deliver
        removal.caller, removal.is_in_flight = context.callers[0], True

        def count_and_deliver(outcome: Outcome) -> None:
            # The commands of a refused pipeline are sent again singly, and any of them may wait.
            removal.is_in_flight = context.is_divisible and isinstance(outcome, PARTIAL_REFUSALS)
            removal.answered_at = monotonic()
            if not removal.is_in_flight:  # After an error, the scheduler drops the job.
                for job_id in pushed:
                    removal.ids[job_id] -= 1
                    if removal.ids[job_id] <= 0:
                        del removal.ids[job_id]
                self._forget_finished()
            deliver(outcome)

        return count_and_deliver

    def _forget_finished(self) -> None:
        self.removals = {
            caller: removal
            for caller, removal in self.removals.items()
            if removal.ids or removal.is_in_flight
        }


def _due_ids_in(writes: list[Operation], caller: Caller, removal: _Removal) -> list[int]:
    """Return the IDs of the removed jobs that these writes add to a queue.

    Jobs without a readable ID count only on the connections of workers, whose pool the scheduler
    shares. Otherwise, producers would end the wait before the scheduler has finished.
    """
    scheduler, jobs = removal.scheduler, list[bytes]()
    for write in flattened(writes):
        action = write.get("action")
        if isinstance(action, _ADDITIONS) and scheduler.queue_marker in write["key"]:
            jobs += action.elements if isinstance(action, actions.Push) else action.members
    ids = [job_id for job_id in map(scheduler.id_of, jobs) if job_id or caller.worker.is_recognized]
    return [job_id for job_id in ids if job_id is not None and job_id in removal.ids]
