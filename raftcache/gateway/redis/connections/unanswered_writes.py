"""Tracks the job writes of one connection from their arrival until they are answered or dropped.

The pops of all connections wait for these writes (:mod:`..blocking.kept_pops`). Input that is not
parsed yet counts as a write if it waits for an earlier command. Input behind a blocked pop or a
withheld command does not: its client can't expect a reply soon, so it is not recording a job.
Neither is a subscriber, or a client whose commands wait until it reads its earlier replies.

Input that the gateway has left unread counts too. Its arrival is not known, so the connection
counts from its last known arrival until the gateway has caught up with it.

Reads delay the pops too, and a stop that drops them requeues the jobs. Huey reads whether its task
is revoked, and redis-py may send ``PING`` before a record. A worker that gets no reply to such a
command abandons its job. A read only waits while the acknowledgement would have to wait as well.

Every command passes through this class, so it only notes times, and examines the commands when a
pop is released or a command fails. It knows the first and the last arrival of the unanswered input,
and not the arrival of each command.
"""

import math
from collections.abc import Callable
from time import monotonic
from typing import Final

from raftcache.gateway.redis.blocking.kept_pops import Arrivals
from raftcache.gateway.redis.commands.call_counts import KNOWN_NAMES
from raftcache.gateway.redis.commands.pops import POPS
from raftcache.gateway.redis.commands.table import COMMANDS
from raftcache.gateway.redis.execution.multi_exec import first_queued_operations
from raftcache.gateway.redis.execution.pipeline import Pipeline
from raftcache.gateway.redis.execution.state import ClientState
from raftcache.gateway.redis.limits import MIB

UNREAD_INPUT_BYTES: Final = 16 * MIB
"""More than the kernels of both hosts keep of a connection that is not read."""
CATCH_UP_SECONDS: Final = 1.0
"""If a resumed connection gets no input for this long, its half-received command waits for its
client, and no longer for the gateway."""

_WRITES: Final = frozenset(
    row.name
    for row in COMMANDS.values()
    if row.writes and row.name not in POPS and "pubsub" not in row.flags
) | {"eval", "evalsha"}
"""The commands that can record a job. A pop takes another job, and a message is not stored."""
_SUBSCRIBING: Final = {
    row.name for row in COMMANDS.values() if "pubsub" in row.flags and not row.writes
}
_WRITES_AND_READS: Final = KNOWN_NAMES - POPS - _SUBSCRIBING


class UnansweredWrites:
    """The unanswered job writes of a connection.

    ``has_input`` returns whether the parser has any input, even an incomplete command.
    ``has_queued_input`` returns whether it has input that waits for an earlier command.
    ``is_stalled`` returns whether nothing runs until the client reads its replies.
    """

    def __init__(
        self,
        client: ClientState,
        pipeline: Pipeline,
        has_input: Callable[[], bool],
        has_queued_input: Callable[[], bool],
        is_stalled: Callable[[], bool],
    ) -> None:
        self.first_arrival = 0.0
        """When the oldest unanswered input has arrived, or a little earlier."""
        self.received_bytes = 0
        """The length of all input that the parser has got."""
        self._client = client
        self._caller = client.link.caller
        self._kept_pops = client.gateway.waiters.kept_pops
        self._pipeline = pipeline
        self._has_input = has_input
        self._has_queued_input = has_queued_input
        self._is_stalled = is_stalled
        self._checkpoint = (0, 0.0)
        """An offset in the input, and a time after which all later input has arrived."""
        self._resumed_at = -math.inf
        """When the gateway has last resumed reading; infinite while it does not read."""
        self._unread_until = 0
        """The value of ``received_bytes`` at which all input of the last pause is read."""
        self._is_closed = False

    @property
    def is_idle(self) -> bool:
        """Whether the connection can have no unanswered write until more input arrives."""
        has_input = self._has_input() or self._has_unread_input
        return not (has_input or self._has_begun_commands or self._is_stalled())

    def on_paused(self) -> None:
        """Note that the gateway leaves further input unread."""
        self._resumed_at = math.inf

    def on_resumed(self) -> None:
        """Note that the gateway reads again."""
        self._resumed_at = monotonic()
        self._unread_until = self.received_bytes + UNREAD_INPUT_BYTES

    def unanswered(self) -> Arrivals | None:
        """Return when the unanswered writes and reads have arrived; None if there are none."""
        return self._arrivals if self._has_begun_commands or self._has_queued_writes else None

    def on_answered(self, buffered_bytes: int) -> None:
        """Advance ``first_arrival``, because only the parser's ``buffered_bytes`` are unanswered.

        Mostly, the connection resets that time when it is idle. But a client that always sends
        ahead is never idle. So a checkpoint notes how much input had arrived at some time, and once
        that input is answered, the remaining input is known to be newer.
        """
        offset, arrival = self._checkpoint
        is_behind = self._caller.sent_at < self._resumed_at + CATCH_UP_SECONDS
        arrived_bytes = self.received_bytes + (UNREAD_INPUT_BYTES if is_behind else 0)
        if self.received_bytes - buffered_bytes >= offset:
            self.first_arrival = max(self.first_arrival, arrival)
            self._checkpoint = (arrived_bytes, self._caller.sent_at)
        elif arrived_bytes < offset:  # The gateway has caught up, and there was less unread input.
            self._checkpoint = (arrived_bytes, arrival)

    def on_failed(self) -> None:
        """Note that the gateway has stopped waiting for the outcome of the running commands."""
        is_stopping = self._kept_pops.is_stopping
        if self._has_begun_commands and (is_stopping or self._client.meter.has_begun(_WRITES)):
            self._report_dropped()

    def on_closed(self) -> None:
        """Note that no further command begins.

        The running commands may still succeed. But in a stop, they count as dropped, because their
        worker gets no reply, and can't ask again.
        """
        if not self._is_closed and self._has_queued_writes:
            # A record may be the first write of its connection, so the client may be unknown.
            job_writes = self._client.gateway.backend.job_writes
            job_writes.note_workers((self._caller,), first_queued_operations(self._client))
            self._report_dropped()
        self._is_closed = True
        if not self._pipeline.is_waiting or self._kept_pops.is_stopping:
            self.on_failed()
            self._kept_pops.writers.discard(self)

    @property
    def _arrivals(self) -> Arrivals:
        last = monotonic() if self._has_unread_input else self._caller.sent_at
        return Arrivals(self.first_arrival, last)

    @property
    def _has_unread_input(self) -> bool:
        """Whether the connection is paused, or still receives the command of its last pause."""
        since = max(self._resumed_at, self._caller.sent_at)
        is_incomplete = self._has_input() and self.received_bytes < self._unread_until
        is_awaited = is_incomplete and monotonic() < since + CATCH_UP_SECONDS
        return self._resumed_at == math.inf or is_awaited

    @property
    def _has_begun_commands(self) -> bool:
        names = _WRITES if self._is_blocked else _WRITES_AND_READS
        return self._is_running_job_commands and self._client.meter.has_begun(names)

    @property
    def _has_queued_writes(self) -> bool:
        has_input = self._has_queued_input() or self._has_unread_input
        return has_input and self._is_running_job_commands and not self._is_blocked

    @property
    def _is_blocked(self) -> bool:
        """Whether the client waits for the elements or the messages of other clients."""
        client = self._client
        return client.link in client.gateway.waiters.roles or bool(client.subscriber.count)

    @property
    def _is_running_job_commands(self) -> bool:
        """Whether the commands are in a job database, and are neither withheld nor stalled."""
        withheld = self._client.gateway.backend.drain.withheld_clients
        is_job_database = bool(self._pipeline.callers)
        return is_job_database and self._client.id not in withheld and not self._is_stalled()

    def _report_dropped(self) -> None:
        """Requeue the jobs that the dropped writes may have recorded.

        A producer that has timed out must not repeat the jobs of all workers. But the gateway takes
        the second connection of an unknown library for a producer. So a stop, which drops writes
        only if the cluster has a problem, makes no exception for producers.
        """
        if self._caller.worker.is_recognized or self._kept_pops.is_stopping:
            self._kept_pops.on_dropped(self._arrivals)
