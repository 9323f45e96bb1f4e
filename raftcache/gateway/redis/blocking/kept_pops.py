"""Decides when the pop of a job is acknowledged, and when its job is requeued.

A worker may need the gateway again before its job is safe: Celery, for example, records the job on
another connection. The gateway can't tell which write is the record of which pop, so it goes by
the time of their arrival:

1. A delivered pop is *kept* until its connection pops again, which acknowledges the pop at once.
2. Otherwise the pop is *released* when its connection is closed by the client, its time is up, or
   the gateway stops. It is still unacknowledged, but later writes no longer concern it. The time
   from its delivery to its release is its *window*.
3. A released pop is acknowledged once the job writes that arrived in its window are answered.
4. If the gateway drops one of these writes, and that write may be a record, the job is requeued.

``connections.unanswered_writes`` decides which commands count as such writes; reads can count too.
An acknowledgement can therefore never overtake a record, whatever delays the record. The rule needs
no request, and does not have to know why a write waits.
"""

import asyncio
import math
from bisect import bisect_right
from collections.abc import Callable
from dataclasses import dataclass
from itertools import accumulate, takewhile
from time import monotonic
from typing import Final, NamedTuple, Protocol

from raftcache.gateway.redis.backend.backend import Backend
from raftcache.gateway.redis.links import Link

CHECK_SECONDS: Final = 0.05
"""How often pops are released by their time, and checked while they wait for writes."""


class Arrivals(NamedTuple):
    """The times between which some input has arrived, by the monotonic clock."""

    first: float
    last: float


class Writer(Protocol):
    """A connection whose input may contain job writes."""

    def unanswered(self) -> Arrivals | None:
        """Return when its unanswered job writes have arrived; None if it has no such write."""

    @property
    def is_idle(self) -> bool:
        """Whether it can have no unanswered write until more input arrives."""


@dataclass(slots=True, eq=False)
class KeptPop:
    """A pop from the moment at which its reply is written."""

    number: int
    link: Link
    window_start: float
    window_end: float = math.inf
    release_at: float = math.inf


class KeptPops:
    """The kept and the released pops of one gateway.

    ``resolve`` gets the number of a pop, and True to acknowledge it or False to requeue its job.
    """

    def __init__(self, backend: Backend, resolve: Callable[[int, bool], None]) -> None:
        self.writers: set[Writer] = set()
        """The connections that may have unanswered writes. They add themselves when input arrives,
        so that a check does not have to visit the idle connections."""
        self.is_stopping = False
        self._backend = backend
        self._resolve = resolve
        self._pops: dict[Link, KeptPop] = {}
        """The last delivered pop of each connection."""
        self._unreleased: dict[Link, KeptPop] = {}
        """The pops that are not released yet, oldest first."""
        self._timer: asyncio.TimerHandle | None = None
        """Releases the oldest pop. Most pops are soon acknowledged, so they have no timers."""
        self._released: dict[KeptPop, None] = {}
        """The pops whose windows have ended."""
        self._last_dropped_at = -math.inf
        """The latest arrival of a dropped write."""
        self._is_checking = False

    def keep(self, pop: KeptPop, seconds: float) -> None:
        """Keep a pop whose reply has left the host, and release it after ``seconds``."""
        self.acknowledge(pop.link)  # In a pipeline, this pop may have begun before that delivery.
        # The gateway learns of a slow delivery with some delay, so the record may have come first.
        if self._last_dropped_at > pop.window_start:
            self._resolve(pop.number, False)
            return
        self._pops[pop.link] = self._unreleased[pop.link] = pop
        pop.release_at = monotonic() + seconds
        if self.is_stopping:
            self.release(pop.link)
        elif self._timer is None or pop.release_at < self._timer.when():
            self._set_timer(pop.release_at)

    def acknowledge(self, link: Link) -> None:
        """Acknowledge the pop of a connection that pops again, if there is such a pop."""
        if pop := self._pops.get(link):
            self._finish(pop, is_acknowledged=True)

    def release(self, link: Link) -> None:
        """Release the pop of a connection, if there is such a pop."""
        if pop := self._unreleased.pop(link, None):
            # A record may have reached the host without being read yet, as after a pause of the
            # process. The event loop reads its sockets before it runs this timer.
            asyncio.get_running_loop().call_later(0, self._end_window, pop)

    def release_all(self) -> None:
        """Release all pops, also those that are delivered later, because the gateway stops."""
        self.is_stopping = True
        for link in self._pops:
            self.release(link)

    def on_dropped(self, arrivals: Arrivals) -> None:
        """Requeue the jobs whose record may be among the writes that the gateway has dropped."""
        self._last_dropped_at = max(self._last_dropped_at, arrivals.last)
        for pop in list(self._pops.values()):
            if pop.window_start <= arrivals.last and arrivals.first <= pop.window_end:
                self._finish(pop, is_acknowledged=False)

    def _set_timer(self, moment: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = asyncio.get_running_loop().call_at(moment, self._release_due, moment)

    def _release_due(self, moment: float) -> None:
        self._timer = None
        now = max(moment, monotonic())  # A timer may run slightly early.
        for pop in list(takewhile(lambda pop: pop.release_at <= now, self._unreleased.values())):
            self.release(pop.link)
        if oldest := next(iter(self._unreleased.values()), None):
            # Pops that are released together are acknowledged in one commit.
            self._set_timer(max(oldest.release_at, now + CHECK_SECONDS))

    def _end_window(self, pop: KeptPop) -> None:
        if self._pops.get(pop.link) is not pop:  # It was acknowledged or requeued meanwhile.
            return
        pop.window_end = monotonic()
        self._released[pop] = None
        if not self._is_checking:
            self._is_checking = True
            self._backend.start(self._check_released())

    async def _check_released(self) -> None:
        try:
            self._acknowledge_answered()
            while self._released:
                await asyncio.sleep(CHECK_SECONDS)
                self._acknowledge_answered()
        finally:
            self._is_checking = False

    def _acknowledge_answered(self) -> None:
        """Acknowledge the released pops in whose windows no unanswered write has arrived."""
        self.writers -= {writer for writer in self.writers if writer.is_idle}
        unanswered = sorted(filter(None, (writer.unanswered() for writer in self.writers)))
        firsts = [arrivals.first for arrivals in unanswered]
        # For each count of connections from the start of that list, their last arrival.
        lasts = list(accumulate((each.last for each in unanswered), max, initial=-math.inf))
        for pop in list(self._released):
            if lasts[bisect_right(firsts, pop.window_end)] < pop.window_start:
                self._finish(pop, is_acknowledged=True)

    def _finish(self, pop: KeptPop, *, is_acknowledged: bool) -> None:
        del self._pops[pop.link]
        self._unreleased.pop(pop.link, None)
        self._released.pop(pop, None)
        self._resolve(pop.number, is_acknowledged)
