"""Decides when waiting operations are sent, and which of them share a request.

A node spends about ten times as much on a message as on each operation in it. All entries that are
queued in one event loop iteration are therefore sent as one batch. While that batch is in flight,
new entries accumulate for the next batch. Batches grow with the load, and an idle queue sends an
entry immediately.

The asyncio client queues its calls here (:mod:`.batching`), and the Redis gateway its commands.
"""

import asyncio
import math
from collections import deque
from collections.abc import Coroutine
from operator import attrgetter
from typing import Any, Final, Generic, NamedTuple, Protocol, TypeVar

from .direct_calls import is_last_callback

COLLECT_MS: Final = 20
"""The maximum batching delay: how long an entry waits for a batch in flight, which may be stuck.

A lower value gives more and smaller batches. A higher value lets a hung node delay more entries.
"""

_COUNT: Final = attrgetter("count")


class QueueEntry(Protocol):
    """Operations that must be sent in the same request."""

    @property
    def count(self) -> int:
        """The number of operations."""

    @property
    def size(self) -> int:
        """The approximate size of the operations in bytes."""

    @property
    def deadline_ms(self) -> float:
        """The time at which the caller stops waiting."""


class QueueLimits(NamedTuple):
    """The limits for batches. An entry that exceeds them is sent in a batch of its own."""

    operations: int
    """The maximum number of operations in a batch."""
    size_bytes: int
    """The maximum size of a batch."""
    batches_in_flight: int
    operations_in_flight: int
    enough_operations: int
    """When this many operations are queued, they are sent without waiting for earlier batches."""
    deadlines_ms: float = math.inf
    """How much later an entry's deadline may be than the deadline of the batch's first entry."""
    further_bytes: float = math.inf
    """The maximum size of a batch that is sent while others are in flight."""


_Entry = TypeVar("_Entry", bound=QueueEntry)


class RequestQueue(Generic[_Entry]):
    """Collects entries and starts their batches. A subclass sends them, and delivers the results.

    An exception from a signal handler may interrupt any line. Every queued entry must still be sent
    afterwards.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, limits: QueueLimits) -> None:
        self._loop = loop
        self._limits = limits
        self._waiting: deque[_Entry] = deque()
        self._waiting_count = 0
        """The approximate number of queued operations."""
        self._in_flight: dict[asyncio.Future[Any], list[_Entry]] = {}
        """The batches in flight, keyed by their task, or by a future if they have no task."""
        self._expects_more = False
        """Whether more entries are expected soon, so the next entry should not be sent alone."""
        self._flush_is_due = False
        self._collecting: asyncio.TimerHandle | None = None

    def add(self, entry: _Entry) -> None:
        """Add an entry to the next batch."""
        is_idle = not (self._waiting or self._in_flight or self._expects_more)
        if is_idle and is_last_callback(self._loop) and self._send_now([entry]):
            return
        self._waiting.append(entry)
        self._waiting_count += entry.count
        if not self._flush_is_due and (
            self._collecting is None or self._waiting_count >= self._limits.enough_operations
        ):
            self._flush_soon()

    def _send_now(self, batch: list[_Entry]) -> bool:
        """Send a batch without a task if that is possible; return whether it was sent."""
        raise NotImplementedError

    async def _send(self, batch: list[_Entry]) -> None:
        """Send a batch and deliver its outcomes. No exception escapes."""
        raise NotImplementedError

    def _drops(self, entry: _Entry) -> bool:
        """Return whether to drop an entry because its caller has stopped waiting."""
        raise NotImplementedError

    def _drop_ended(self) -> None:
        for task in [task for task in self._in_flight if task.done()]:
            del self._in_flight[task]

    def _flush_soon(self) -> None:
        self._loop.call_soon(self._flush)
        self._loop.call_soon(self._flush_missed)
        self._flush_is_due = True

    def _flush_missed(self) -> None:
        """Flush if an exception from a signal handler has prevented the first attempt."""
        if self._flush_is_due:
            self._flush()

    def _flush(self) -> None:
        """Send as many batches as possible now."""
        try:
            self._flush_is_due = False
            self._drop_ended()  # an exception may have interrupted _on_end
            self._send_batches()
        except BaseException:  # from a signal handler: the entries must not wait forever
            self._flush_soon()
            raise

    def _send_batches(self) -> None:
        self._stop_collecting()
        while self._waiting and self._may_send():
            if not self._send_batch():
                break
        if self._waiting:
            self._collecting = self._loop.call_later(COLLECT_MS / 1_000, self._flush_overdue)
        else:
            self._waiting_count = 0

    def _stop_collecting(self) -> None:
        if self._collecting is not None:
            self._collecting.cancel()
            self._collecting = None

    def _flush_overdue(self) -> None:
        """Send a batch whose batching delay is over, even if other batches are in flight."""
        try:
            self._collecting = None
            if len(self._in_flight) < self._limits.batches_in_flight:
                self._send_batch()
        finally:
            self._flush()

    def _may_send(self) -> bool:
        return not self._in_flight or (
            self._waiting_count >= self._limits.enough_operations
            and len(self._in_flight) < self._limits.batches_in_flight
        )

    def _send_batch(self) -> bool:
        """Send the next batch; return whether there was one."""
        batch: list[_Entry] = []
        try:
            self._take(batch)
            if batch and not self._send_now(batch):
                self._start(batch, self._send(batch))
        except BaseException:
            if not any(sent is batch for sent in self._in_flight.values()):
                self._put_back(batch)
            raise
        return bool(batch)

    def _start(self, batch: list[_Entry], sending: Coroutine[Any, Any, None]) -> None:
        try:
            task = self._loop.create_task(sending)
            task.add_done_callback(self._on_end)
            self._in_flight[task] = batch
        except BaseException:  # from a signal handler: the batch is requeued, and must be sent once
            sending.close()
            raise

    def _take(self, batch: list[_Entry]) -> None:
        """Move the next entries from the queue into ``batch``, as far as the limits allow."""
        waiting = self._waiting
        limits = self._limits
        sent = sum([sum(map(_COUNT, other)) for other in self._in_flight.values()])
        most = min(limits.operations, limits.operations_in_flight - sent)
        latest_ms = waiting[0].deadline_ms + limits.deadlines_ms if waiting else 0
        room = most
        room_bytes = min(limits.size_bytes, limits.further_bytes if sent else math.inf)
        while waiting and room > 0:
            entry = waiting[0]
            if self._drops(entry):
                self._waiting_count -= waiting.popleft().count
                continue
            room_bytes -= entry.size
            if batch and (entry.count > room or room_bytes < 0 or entry.deadline_ms > latest_ms):
                break
            room -= entry.count
            batch.append(waiting.popleft())
        self._waiting_count -= most - room

    def _put_back(self, entries: list[_Entry]) -> None:
        """Requeue entries at the front of the queue."""
        self._waiting.extendleft(reversed(entries))
        self._waiting_count += sum(map(_COUNT, entries))

    def _on_end(self, _task: asyncio.Task[None]) -> None:
        self._drop_ended()
        if self._waiting and not self._flush_is_due:
            # Defer the flush, so that tasks whose calls just ended can queue their next calls.
            self._flush_soon()
