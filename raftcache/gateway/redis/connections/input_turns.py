"""Decides which connections may receive large input, so that a backlog waits outside the gateway.

A connection needs a *turn* to read a cache command above ``TURN_BYTES``. Without a turn,
its socket is not read, and TCP makes its client wait. Turns are given out in the order of arrival
while few large commands are running or arriving fast. A turn lasts until its command or its
transaction runs, so half-received commands never wait for each other, and a slow sender delays
nobody.

The backlog only has to keep the cluster busy. A longer backlog would take memory, and its clients
would time out during the execution of their commands.

While memory is short (:mod:`.total_memory`), any input of ``SMALL_INPUT_BYTES`` needs a turn. Turns
are then only for one exempt connection, and for the commands that fit into a reserve.
"""

import asyncio
from collections import OrderedDict
from time import monotonic
from typing import Final, Protocol

from raftcache.gateway.redis.limits import (
    BACKLOG_BYTES_MAX,
    BACKLOG_COMMANDS_MIN,
    RESERVE_BYTES,
    RESERVE_COMMAND_BYTES_MAX,
)

CHECK_SECONDS: Final = 0.005
"""How often the backlog is measured while connections wait."""
FAST_BYTES: Final = 32 * 1024
"""A command that grows by this much between two measurements counts as part of the backlog."""
STANDSTILL_SECONDS: Final = 0.5
"""If no large command ends for this long, the running commands no longer count as a backlog.

They wait for something else, such as a majority or free memory. In an outage, the commands behind
them must not fail one after the other.
"""


class Reader(Protocol):
    """A connection that may receive large input."""

    has_turn: bool

    @property
    def running(self) -> object | None:
        """What identifies the commands that wait for the cluster; None if there are none."""

    @property
    def running_bytes(self) -> int:
        """The memory of the commands that have begun."""

    @property
    def input_bytes(self) -> int:
        """The memory of the commands that have not begun."""

    @property
    def next_bytes(self) -> int:
        """How much it will read in its turn, as far as that is known."""

    def control_reading(self) -> None:
        """Pause or resume the reading of its socket."""


class InputTurns:
    """The connections that wait for a turn, and the backlog of the connections that had one."""

    def __init__(self) -> None:
        self.waiting: OrderedDict[Reader, None] = OrderedDict()
        self.admitted: dict[Reader, object | None] = {}
        """The connections that receive or run large input, with what they ran at the last check."""
        self.is_short = False
        """Whether all connections together have too much memory."""
        self._exempt: Reader | None = None
        self._reserve_bytes = 0
        self._stuck: set[object] = set()
        """The running commands that were part of a standstill."""
        self._room_bytes = 0
        self._received: dict[Reader, int] = {}
        """The input of each connection with a turn, at the last check or when it got the turn."""
        self._checked_at = self._moved_at = 0.0
        self._newest_turns = 0
        """How many turns go to the newest connections, because older commands were abandoned."""
        self._timer: asyncio.TimerHandle | None = None

    def request(self, reader: Reader) -> None:
        """Let a connection go on reading, or make it wait."""
        if not reader.has_turn:
            self.waiting[reader] = None
            if self._room_bytes <= 0 and monotonic() >= self._checked_at + CHECK_SECONDS:
                self._measure()
            if self.is_short:
                self._serve_from_reserve(reader)
            self._serve()
        elif self.is_short and reader is not self._exempt and not self._fits_reserve(reader):
            reader.has_turn = False
            self.waiting[reader] = None
            self.waiting.move_to_end(reader, last=False)

    def on_abandoned(self) -> None:
        """Pass on the turn of a client that has stopped waiting.

        The oldest commands are then close to their clients' timeouts, and may all be executed in
        vain. So a further turn goes to the newest command. The number of such turns is limited, so
        that a patient client is not overtaken for ever.
        """
        self._newest_turns = min(self._newest_turns + 1, BACKLOG_COMMANDS_MIN, len(self.waiting))
        if self.waiting and not self.is_short:
            self._grant(next(iter(self.waiting)))

    def forget(self, reader: Reader) -> None:
        """Stop counting a connection that is closed, and runs no large command."""
        self.admitted.pop(reader, None)
        self._received.pop(reader, None)

    def restrict(self, exempt: Reader | None, reserve_bytes: int) -> None:
        """Give turns only to this connection, and to the commands that fit into this reserve."""
        self.is_short, self._exempt, self._reserve_bytes = True, exempt, reserve_bytes
        if exempt is not None and exempt in self.waiting:
            self._grant(exempt)
        self._measure()
        for reader in list(self.waiting):
            self._serve_from_reserve(reader)

    def resume(self) -> None:
        """Give turns to all connections again."""
        self.is_short, self._exempt = False, None
        self._serve()

    def _fits_reserve(self, reader: Reader) -> bool:
        """Return whether enough is left. Large commands can't take it all from smaller ones."""
        share = (reader.input_bytes + reader.next_bytes) / RESERVE_COMMAND_BYTES_MAX
        return share * RESERVE_BYTES <= self._reserve_bytes

    def _serve_from_reserve(self, reader: Reader) -> None:
        if self._room_bytes > 0 and self._fits_reserve(reader):
            self._room_bytes -= _weight(reader.next_bytes)
            self._grant(reader)

    def _serve(self) -> None:
        if self.is_short:
            return
        while self.waiting and self._room_bytes > 0:
            order = reversed(self.waiting) if self._newest_turns else iter(self.waiting)
            self._newest_turns = max(0, self._newest_turns - 1)
            self._grant(reader := next(order))
            self._room_bytes -= _weight(reader.next_bytes)
        if self.waiting and self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(CHECK_SECONDS, self._on_timer)

    def _grant(self, reader: Reader) -> None:
        del self.waiting[reader]
        self.admitted.setdefault(reader, None)
        self._received[reader] = reader.input_bytes
        reader.has_turn = True
        reader.control_reading()

    def _on_timer(self) -> None:
        self._timer = None
        self._measure()
        self._serve()

    def _measure(self) -> None:
        """Compute the room that the running and the arriving commands leave in the backlog."""
        now = self._checked_at = monotonic()
        before = {reader: running for reader, running in self.admitted.items() if running}
        if not before or any(reader.running is not running for reader, running in before.items()):
            self._moved_at = now
        self.admitted = {
            reader: reader.running for reader in self.admitted if reader.running or reader.has_turn
        }
        commands = set(filter(None, self.admitted.values()))
        is_still = now >= self._moved_at + STANDSTILL_SECONDS
        self._stuck = commands if is_still else commands & self._stuck
        self._room_bytes = BACKLOG_BYTES_MAX - sum(
            _weight(reader.running_bytes)
            for reader, running in self.admitted.items()
            if running and running not in self._stuck
        )
        self._room_bytes -= self._measure_arriving()

    def _measure_arriving(self) -> int:
        """Return the weight of the commands that arrive as fast as the gateway reads them.

        Further turns would only make more commands half received. That happens if few commands get
        to run, as when many clients have timed out.
        """
        before = self._received
        self._received = {each: each.input_bytes for each in before if each.has_turn}
        return sum(
            _weight(size + reader.next_bytes)
            for reader, size in self._received.items()
            if size >= before[reader] + FAST_BYTES
        )


def _weight(size_bytes: int) -> int:
    """Return how much of the backlog a command takes. A huge command leaves room for others."""
    return min(size_bytes, BACKLOG_BYTES_MAX // BACKLOG_COMMANDS_MIN)
