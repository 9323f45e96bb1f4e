"""Sends transactions that span several log entries, for ``checker.large_transactions``."""

import itertools
import time
from threading import Event
from typing import Final

from ...checker.large_transactions import Observation, TransactionHistory
from ...checker.redis_jobs import Sent
from ..load.redis_connection import RedisConnection, Words
from .job_clients import send_recorded

MEMBERS: Final = 3_000
"""A ``ZADD`` of this many members has too much work for one log entry."""
WRITE_PAUSE_S: Final = 1.5
READ_PAUSE_S: Final = 0.05
_FIRST: Final = "transactions:first"
_SCORES: Final = "transactions:scores"
_LAST: Final = "transactions:last"


class LargeTransactions:
    """Sends and records the large transactions of all clients.

    The transactions overwrite the same keys, so most of them succeed even in a full cache.
    """

    def __init__(self) -> None:
        self.history = TransactionHistory()
        self._numbers = itertools.count(1)

    def observe_and_write(self, connection: RedisConnection, stop: Event) -> None:
        """Read for a while, and then run one transaction."""
        self.observe_for(WRITE_PAUSE_S, connection, stop)
        self.write(connection)

    def observe_for(self, seconds: float, connection: RedisConnection, stop: Event) -> None:
        """Read repeatedly, also during the transactions of other clients."""
        end = time.monotonic() + seconds
        while time.monotonic() < end and not stop.wait(READ_PAUSE_S):
            self.observe(connection)

    def write(self, connection: RedisConnection) -> None:
        """Run one transaction."""
        number = next(self._numbers)
        scores = [word for member in range(MEMBERS) for word in (number, member)]
        writes: tuple[Words, ...] = (("INCR", _FIRST), ("ZADD", _SCORES, *scores), ("INCR", _LAST))
        sent = Sent(is_element=False, is_message=False, sent_s=time.monotonic())
        self.history.sent[number] = sent
        send_recorded(connection, sent, ("MULTI",), *writes, ("EXEC",))

    def observe(self, connection: RedisConnection) -> Observation:
        """Read the keys of the transactions atomically."""
        asked_s = time.monotonic()
        ends = [("ZRANGE", _SCORES, rank, rank, "WITHSCORES") for rank in (0, -1)]
        reads = (("GET", _FIRST), ("GET", _LAST), *ends)
        first, last, lowest, highest = connection.send(("MULTI",), *reads, ("EXEC",))
        scores = frozenset(map(int, lowest[1:] + highest[1:]))
        seen = Observation(asked_s, time.monotonic(), int(first or 0), int(last or 0), scores)
        self.history.observations.append(seen)
        return seen
