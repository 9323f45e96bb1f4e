"""Keeps the commands and replies of all connections near ``CONNECTIONS_BYTES_MAX``.

Above that limit, memory is *short*, and the gateway slows its clients down:

- Only one connection reads input of any size: the one that has the most. Its command can therefore
  be completed and free its memory, even if all other memory belongs to half-received commands.
- Commands of ordinary size use a reserve, so that they do not wait for stalled or slow clients.
- Connections read little at once, and begin no command while they have unsent replies.
- Clients that hold memory without doing their part are closed.

Closing any other client would only make it send its command again.
"""

import asyncio
from collections.abc import Callable, Collection
from operator import attrgetter
from time import monotonic
from typing import Final

from raftcache.gateway.redis.limits import (
    CONNECTIONS_BYTES_MAX,
    DEADLOCK_SECONDS,
    MIB,
    REMOVED_BYTES_MAX,
    REPLIES_BYTES_MAX,
    RESERVE_BYTES,
    SILENT_COMMAND_SECONDS,
    SMALL_INPUT_BYTES,
)

from .connection import Connection
from .input_turns import InputTurns

TRAFFIC_BYTES: Final = 4 * MIB
"""The memory is added up whenever that much was received or sent."""
CHECK_SECONDS: Final = 0.05
"""How often it is added up while it is short."""
CHECKED_CONNECTIONS: Final = 500
"""With more connections, both intervals grow in proportion, or the sums would take all the time."""
RUNNING_SHARE: Final = 4
"""While running commands have this fraction of the limit, their end will free enough memory."""


class TotalMemory:
    """The memory of the open ``connections``. ``drop`` closes one, and logs the reason."""

    def __init__(
        self, connections: Collection[Connection], drop: Callable[[Connection, str], None]
    ) -> None:
        self.turns = InputTurns()
        self._connections = connections
        self._drop = drop
        self._closed: set[Connection] = set()
        """The closed connections whose large commands still run."""
        self._unread: dict[Connection, tuple[object, float]] = {}
        """The progress of each connection with unsent replies, and when it was first seen."""
        self._traffic_bytes = self._removed_bytes = 0
        self._traffic_bytes_max = 0.0
        self._timer: asyncio.TimerHandle | None = None

    def count(self, size: int) -> None:
        """Note that this many bytes were received or sent."""
        self._traffic_bytes += size
        if self._traffic_bytes >= self._traffic_bytes_max:
            self._check()

    def _scaled(self, interval: float) -> float:
        return interval * max(1, len(self._connections) / CHECKED_CONNECTIONS)

    def on_closed(self, connection: Connection) -> None:
        """Go on counting the running commands of a connection that was closed."""
        self._unread.pop(connection, None)
        if _runs_large_command(connection):
            self._closed.add(connection)
        else:
            self.turns.forget(connection)

    def can_protect_reply(self) -> bool:
        """Return whether there is room for another reply with removed data."""
        if self._removed_bytes > REMOVED_BYTES_MAX:  # Clients may have read their replies since.
            self._count_removed()
        return self._removed_bytes <= REMOVED_BYTES_MAX

    def _count_removed(self) -> None:
        self._removed_bytes = sum(connection.removed_bytes for connection in self._connections)

    def _check(self) -> None:
        self._traffic_bytes, self._traffic_bytes_max = 0, self._scaled(TRAFFIC_BYTES)
        self._count_removed()
        self._closed = {connection for connection in self._closed if connection.running}
        sizes = {each: each.buffered_bytes - each.removed_bytes for each in self._connections}
        excess = sum(sizes.values()) + _running_bytes(self._closed) - CONNECTIONS_BYTES_MAX
        if excess > 0:
            excess -= self._drop_stalled(sizes, excess)
            self._limit_replies(sizes)
        self._set_excess(excess)

    def _set_excess(self, excess: int) -> None:
        has_changed = (excess > 0) != self.turns.is_short
        if excess > 0:
            self.turns.restrict(self._next_to_complete(), self._reserve_left(excess))
            if self._timer is None:
                seconds = self._scaled(CHECK_SECONDS)
                self._timer = asyncio.get_running_loop().call_later(seconds, self._on_timer)
        elif has_changed:
            self.turns.resume()
        for connection in list(self._connections) if has_changed else ():
            connection.set_buffer_limits()

    def _on_timer(self) -> None:
        self._timer = None
        self._check()

    def _next_to_complete(self) -> Connection | None:
        running = _running_bytes({*self._connections, *self._closed})
        if running * RUNNING_SHARE >= CONNECTIONS_BYTES_MAX:
            return None
        receiving = [each for each in self._connections if not (each.running or each.is_ending)]
        return max(receiving, key=attrgetter("input_bytes"), default=None)

    def _reserve_left(self, excess: int) -> int:
        """Return the part of the reserve that commands have not taken.

        Replies take none of it. Neither does the largest command, which was exempt, or the input
        that each connection can receive without a turn.
        """
        sizes = sorted(
            each.input_bytes + each.running_bytes for each in {*self._connections, *self._closed}
        )
        largest = sizes.pop() if sizes else 0
        without_turns = sum(min(size, 2 * SMALL_INPUT_BYTES) for size in sizes)
        return RESERVE_BYTES - max(0, min(excess - largest, sum(sizes)) - without_turns)

    def _drop_stalled(self, sizes: dict[Connection, int], excess: int) -> int:
        """Close stalled connections, and return their memory.

        A client that reads no replies may be busy for a moment, so only the largest are closed.
        """
        freed = 0
        reasons = {each: reason for each in sizes if sizes[each] and (reason := self._stall(each))}
        for connection in sorted(reasons, key=sizes.__getitem__, reverse=True):
            if freed < excess or not connection.unsent_bytes:
                freed += sizes.pop(connection)
                self._drop(connection, f"{reasons[connection]}, {_beyond(CONNECTIONS_BYTES_MAX)}")
        return freed

    def _stall(self, connection: Connection) -> str:
        """Return what a client fails to do; empty if it does its part, or waits for the gateway."""
        now = monotonic()
        if connection.running or connection in self.turns.waiting or connection.removed_bytes:
            self._unread.pop(connection, None)
        elif connection.unsent_bytes:
            progress, since = self._unread.get(connection, (None, now))
            if progress != (progress := (connection.progress, connection.silent_since)):
                self._unread[connection] = (progress, now)
            elif now >= since + DEADLOCK_SECONDS:
                return "it reads no replies"
        elif connection.input_bytes and now >= connection.silent_since + SILENT_COMMAND_SECONDS:
            return "it does not complete its command or transaction"
        return ""

    def _limit_replies(self, sizes: dict[Connection, int]) -> None:
        other = {each: size - each.input_bytes - each.running_bytes for each, size in sizes.items()}
        total = sum(other.values())
        while total > REPLIES_BYTES_MAX:
            largest = max(other, key=other.__getitem__)
            total -= other.pop(largest)
            self._drop(
                largest, f"it has the most replies or subscriptions, {_beyond(REPLIES_BYTES_MAX)}"
            )


def _running_bytes(connections: Collection[Connection]) -> int:
    """Return the memory of large commands. Small ones may be blocked pops, which never free it."""
    return sum(each.running_bytes for each in connections if _runs_large_command(each))


def _runs_large_command(connection: Connection) -> bool:
    return bool(connection.running) and connection.running_bytes >= SMALL_INPUT_BYTES


def _beyond(limit: int) -> str:
    return f"and commands and replies take more than {limit} bytes"
